"""No format on disk or between stores changes without a new version number (formats.py)."""

from dataclasses import replace

import pytest

from .formats import CHANGED, Form, forms, has_grown, problems, read_kept

FORMS = forms()


@pytest.mark.parametrize("form", FORMS, ids=lambda form: form.name)
def test_a_form_is_that_of_its_version(form: Form) -> None:
    found = problems(form, read_kept())
    assert not found, "\n" + "\n".join(found)


@pytest.mark.parametrize("form", FORMS, ids=lambda form: form.name)
def test_what_the_same_version_wrote_before_is_read(form: Form) -> None:
    kept = read_kept()
    for name, (_, decode) in form.samples.items():
        for data in kept[form.name, form.version, name]:
            assert decode is None or decode(data) is not None


def test_a_change_without_a_new_version_is_told_with_its_cure() -> None:
    form = FORMS[0]
    data, decode = form.samples["message"]
    changed = replace(form, samples={**form.samples, "message": (data + b"\x00", decode)})
    [problem] = problems(changed, read_kept())
    assert CHANGED in problem
    assert "raise ENVELOPES_VERSION" in problem

    [problem] = problems(replace(changed, version=200), read_kept())
    assert CHANGED not in problem
    assert "run: python -m tests.wire.formats" in problem

    fewer = {name: sample for name, sample in form.samples.items() if name != "heartbeat"}
    assert CHANGED in problems(replace(form, samples=fewer), read_kept())[0]


def test_only_records_may_grow_and_only_at_their_end() -> None:
    record = b"\x01\x92\x01\x02"
    assert has_grown(record, b"\x01\x93\x01\x02\x03")
    assert not has_grown(record, b"\x01\x93\x03\x01\x02")
    assert not has_grown(record, b"\x01\x91\x01")
    assert not has_grown(record, b"\x02\x93\x01\x02\x03")

    form = Form("f", 1, "raise V", {"s": (b"\x01\x93\x01\x02\x03", None)}, may_grow=True)
    assert CHANGED not in problems(form, {("f", 1, "s"): [record]})[0]
    assert CHANGED in problems(replace(form, may_grow=False), {("f", 1, "s"): [record]})[0]
