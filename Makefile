# Every target sets up what it needs: Python and make are enough.
JOBS   ?= 4
SECONDS ?= 600
SERVICE_SECONDS ?= 3600
MINUTES ?= 30
SIM_SECONDS ?= 5
ROUNDS ?= 3
# More arguments for pytest, such as a folder, a mark that narrows `make thorough`, and the clients that `make interop` must run.
ARGS    =
ONLY    =
CLIENTS =
.SHELLFLAGS := -eu -o pipefail -c
SHELL := /bin/bash

RUNS_SERVERS := -c 'import sys; sys.exit(sys.version_info[:2] != (3, 14))' 2>/dev/null
# The first of these that runs: a command may be there and belong to a Python that is not. The script gets one with uv.
PYTHON ?= $(or $(shell for python in python3.14 python3; do \
	$$python $(RUNS_SERVERS) && echo $$python && break; done),scripts/older-python.sh)
# A .venv whose Python cannot run servers is the user's own, and stays as it is.
ifndef VENV
VENV   := $(shell test ! -x .venv/bin/python || .venv/bin/python $(RUNS_SERVERS) && echo .venv || echo .venv-older)
endif
BIN     = $(VENV)/bin
RUN    := $(VENV)/.installed-run
DEV    := $(VENV)/.installed-dev
BENCH  := $(VENV)/.installed-bench
PIP     = $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-compile
QUICK  := -m 'not process and not thorough and not soak and not nightly'
PYTEST  = $(BIN)/python -m pytest -q -n $(JOBS) --dist loadgroup --no-loadscope-reorder $(ARGS)

# Python must keep its bytecode: otherwise each of the hundreds of processes in the tests compiles all modules again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help demo test test-all release-check thorough last-release nightly lowest newest verify fix lock proto bench soak service-soak seeds interop docs site pictures venv-name clean
help: ## this list
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 15

# requirements/ has the versions and hashes of everything; the project itself is installed from here, and can be edited.
$(RUN): pyproject.toml requirements/pip.txt requirements/run.txt
	@test -x $(BIN)/python || $(PYTHON) -m venv $(VENV)
	@echo "installing FlareDB into $(VENV) ..."
	@$(PIP) --require-hashes -r requirements/pip.txt
	@$(PIP) --require-hashes -r requirements/run.txt
	@$(PIP) --no-deps --no-build-isolation -e .
	@touch $@

$(DEV): $(RUN) requirements/dev.txt
	@echo "installing what tests and checks need ..."
	@$(PIP) --require-hashes -r requirements/run.txt -r requirements/dev.txt
	@touch $@

$(BENCH): $(DEV) requirements/bench.txt
	@echo "installing what the benchmark needs ..."
	@$(PIP) --require-hashes -r requirements/run.txt -r requirements/dev.txt -r requirements/bench.txt
	@touch $@

demo: $(RUN) ## a tour: transactions, a watch and a TTL, while servers are killed, added and removed
	@$(BIN)/flaredb demo --tour

# The quick tests hardly wait, so a second worker on a core would only collect them once more.
test: JOBS = auto --maxprocesses 8
test: $(DEV) ## the quick tests
	@$(PYTEST) $(QUICK) --ignore=tests/tidy

test-all: $(DEV) ## the quick and the slow tests, also of one folder: make test-all ARGS=tests/pd
	@$(PYTEST)

release-check: $(BENCH) ## everything before a release, as root; it resumes if interrupted: ARGS=--help
	@$(BIN)/python scripts/release_check.py $(ARGS)

thorough: $(DEV) ## only the slow tests
	@$(PYTEST) -m '(process or thorough) and not soak and not nightly$(if $(ONLY), and $(ONLY))'

last-release: $(DEV) ## the last release's own tests of the public API and the guides, against today's source
	@$(BIN)/python scripts/run_last_release.py -n $(JOBS) $(ARGS)

nightly: $(DEV) ## what CI leaves out: further seeds and variants, the other known bugs, trial runs of bench/, PD's failover, then `newest`
	@$(PYTEST) -m 'nightly and not timed and not soak'
	@$(PYTEST) -m timed -n 0
	@$(MAKE) --no-print-directory newest

# Other versions of what FlareDB runs on, in environments of their own: the tests that meet those packages.
# These environments have no protobuf compiler.
VERSIONS_TESTS := tests/wire tests/engine tests/server/pd tests/server/grpc tests/cli/test_shell.py \
	tests/cli/test_on_a_cluster.py tests/client/raw/test_journey.py tests/integration/test_hand_over.py \
	--deselect tests/wire/test_proto_matches.py::test_generated_code_matches_proto
define try_versions
	@echo "installing the $@ versions of what FlareDB runs on ..."
	@rm -rf $(VENV) && $(PYTHON) -m venv $(VENV)
	@$(PIP) --require-hashes -r requirements/pip.txt
	@$(PIP) $(WANTED)
	@$(PIP) --no-deps --no-build-isolation -e .
	@$(PYTEST) -m 'not soak and not thorough and not nightly' $(VERSIONS_TESTS)
endef
lowest: override VENV := build/lowest
lowest: WANTED := --require-hashes -r requirements/lowest.txt
lowest: ## some tests with the lowest versions that pyproject.toml allows
	$(try_versions)
newest: override VENV := build/newest
newest: WANTED := --upgrade setuptools '.[test]'
newest: ## the same tests with the newest versions of today, whatever the lists say
	$(try_versions)

verify: $(DEV) ## lint, types, dependency rules, links, generated pages; writes nothing
	@$(BIN)/ruff check src tests scripts bench
	@$(BIN)/ruff format --check src tests scripts bench
	@$(BIN)/mypy
	@$(BIN)/lint-imports --no-cache
	@for made in references docs dashboard; do $(BIN)/python scripts/gen_$$made.py --check; done
	@$(BIN)/python -m pytest -q -p no:cacheprovider $(QUICK) tests/tidy

fix: $(DEV) ## format and fix what ruff can fix
	@$(BIN)/ruff check --fix src tests scripts bench
	@$(BIN)/ruff format src tests scripts bench

lock: ## renew requirements/: the newest versions that pyproject.toml allows, with their hashes
	@test -x build/lock/bin/python || $(PYTHON) -m venv build/lock
	@build/lock/bin/python -m pip install --quiet --disable-pip-version-check --upgrade uv
	@build/lock/bin/python scripts/lock.py

proto: ## regenerate src/flaredb/wire/pb from proto/, with the oldest compiler whose code every runtime accepts
	@test -x .venv-proto/bin/python || $(PYTHON) -m venv .venv-proto
	@.venv-proto/bin/python -m pip install --quiet --disable-pip-version-check 'grpcio-tools==1.66.2' 'setuptools<81'
	@.venv-proto/bin/python scripts/gen_proto.py

bench: $(BENCH) ## FlareDB against PostgreSQL, which must be installed, and etcd on this machine: ROUNDS=3
	@$(BIN)/python -m bench workers --etcd --rounds $(ROUNDS)

docs: $(DEV) ## generate the reference pages and the dashboard
	@$(BIN)/python scripts/gen_references.py
	@$(BIN)/python scripts/gen_docs.py && $(BIN)/python scripts/gen_dashboard.py

site: $(DEV) ## the documentation as a site, in build/site
	@$(BIN)/python scripts/build_site.py && echo "open build/site/index.html"

pictures: $(DEV) ## take the pictures of the console in docs/pictures anew, with Chromium; about 16 minutes
	@$(BIN)/python -m scripts.take_pictures

soak: $(DEV) ## long randomised runs, the sample service, the simulator: make soak SECONDS=600 MINUTES=30
	@FLAREDB_SOAK_SECONDS=$(SECONDS) $(BIN)/python -m pytest -q -m soak --timeout=0
	@$(MAKE) --no-print-directory service-soak
	@$(MAKE) --no-print-directory seeds

service-soak: $(DEV) ## the sample service under load and faults: make service-soak SERVICE_SECONDS=3600
	@$(BIN)/python -m tests.chaos.service_soak --seconds $(SERVICE_SECONDS)

seeds: $(RUN) ## the simulator on two cores, with seeds that differ with the commit: make seeds MINUTES=30
	@$(BIN)/python scripts/run_seeds.py --minutes $(MINUTES) --seconds $(SIM_SECONDS) $(SEED:%=--seed %) $(RUNS:%=--runs %)

interop: $(RUN) ## official Go, Java and Rust clients, tikv-python and JuiceFS against a demo cluster, as far as they are installed
	@VENV=$(VENV) scripts/interop.sh $(CLIENTS)

venv-name:
	@echo $(VENV)

clean: ## remove the virtual environment and caches
	@rm -rf $(VENV) .older-python build dist src/*.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis
