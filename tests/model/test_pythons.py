"""The advice for a Python that is too new fits the tool. tests/local/test_only_newer_python.py follows it."""

import json
import sys

import pytest

from flaredb.model.pythons import explain_switch

OF_UV = "home = /usr/bin\nuv = 0.14.0\n"


@pytest.mark.parametrize(
    ("prefix", "files", "advice"),
    [
        (".venv", {"pyvenv.cfg": "home = /usr/bin\n", "../uv.lock": ""}, "`pip install uv && uv venv --seed"),
        ("usr", {}, "`pip install uv && uv venv --seed"),
        (".venv", {"pyvenv.cfg": OF_UV}, "`uv venv --python 3.14 .venv-3.14 && . .venv-3.14/bin/activate && uv pip"),
        (".venv", {"pyvenv.cfg": OF_UV, "../uv.lock": ""}, '">=3.14", and run `uv python pin 3.14 && uv sync`'),
        ("tools/shop", {"pyvenv.cfg": OF_UV, "uv-receipt.toml": ""}, "`uv tool upgrade --python 3.14 shop`"),
        ("venvs/shop", {"pyvenv.cfg": OF_UV, "pipx_metadata.json": ""}, "`pipx reinstall --python 3.14 --fetch"),
        ("archive-v0/x", {"pyvenv.cfg": OF_UV}, "`--python 3.14` after `uvx`"),
    ],
)
def test_the_advice_names_the_tool_of_the_environment(prefix, files, advice, tmp_path, monkeypatch):
    (tmp_path / prefix).mkdir(parents=True)
    for name, text in files.items():
        (tmp_path / prefix / name).write_text(text)
    monkeypatch.setattr(sys, "prefix", str(tmp_path / prefix))
    monkeypatch.delenv("UV_PROJECT_ENVIRONMENT", raising=False)
    assert advice in explain_switch()


@pytest.mark.parametrize(
    ("origin", "source"),
    [
        ({"url": "file:///my%20code/flaredb"}, "'/my code/flaredb'"),
        ({"url": "ssh://host/db", "vcs_info": {"vcs": "git", "commit_id": "abc"}}, "git+ssh://host/db@abc"),
        ({}, "/path/to/flaredb"),
    ],
)
def test_the_advice_installs_from_the_same_source(origin, source, tmp_path, monkeypatch):
    (tmp_path / "flaredb-1.dist-info").mkdir()
    (tmp_path / "flaredb-1.dist-info" / "direct_url.json").write_text(json.dumps(origin))
    with monkeypatch.context() as patched:
        patched.setattr(sys, "prefix", str(tmp_path))
        patched.setattr(sys, "path", [str(tmp_path), *(path for path in sys.path if "-packages" not in path)])
        assert explain_switch().endswith(f"pip install {source}`")
