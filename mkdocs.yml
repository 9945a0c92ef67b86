# The site that `make site` builds into build/site, from a copy of the repository's pages (scripts/build_site.py).
site_name: FlareDB
site_description: A strongly consistent, range-sharded, replicated key-value store in Python that speaks TiKV's protocol
docs_dir: build/pages
site_dir: build/site
strict: true
theme:
  name: readthedocs
extra_css:
  - docs/site.css
plugins:
  - search
nav:
  - FlareDB: README.md
  - Quickstart: docs/quickstart.md
  - Regions: docs/regions.md
  - A database in a directory: docs/directory.md
  - The database and its transactions: docs/transactions.md
  - Modelling data: docs/modelling.md
  - The Python client: docs/client.md
  - Recipes: docs/recipes.md
  - Raw data: docs/raw.md
  - The command line: docs/cli.md
  - A cluster on three machines: docs/deploy.md
  - Sizing: docs/sizing.md
  - The console: docs/console.md
  - Containers: docs/containers.md
  - Operations: docs/operations.md
  - Several members of PD: docs/pd.md
  - Recovery: docs/recovery.md
  - Upgrades: docs/upgrades.md
  - TLS and rights: docs/security.md
  - Python API: docs/reference/python.md
  - Details: docs/reference/details.md
  - Upgrades from 0.1 to 0.3: docs/reference/older-upgrades.md
  - Commands: docs/reference/commands.md
  - Metrics: docs/reference/metrics.md
  - Settings: docs/configuration.md
  - Errors: docs/errors.md
  - TiKV's clients and calls: docs/compatibility.md
  - Reliability: docs/reliability.md
  - The simulator: docs/sim.md
  - How it is tested: docs/testing.md
  - Performance: bench/README.md
  - Contributing: CONTRIBUTING.md
  - Architecture: ARCHITECTURE.md
  - How things happen: docs/internals/paths.md
  - The rules of placement: docs/internals/placement.md
  - Invariants: docs/internals/invariants.md
  - Limits of queues and waits: docs/internals/bounds.md
  - Changing the code: docs/internals/changing.md
  - Glossary: docs/internals/glossary.md
  - Decisions: docs/adr/README.md
  - Specification: specs/004-multi-raft/spec.md
  - Security: SECURITY.md
  - Changes: CHANGELOG.md
