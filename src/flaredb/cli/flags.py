"""Option types shared by several commands, and conversion of options to configuration tables."""

from collections.abc import Callable, Mapping
from typing import Any

import click

from flaredb.model.errors import ConfigError


class SecondsType(click.ParamType):  # type: ignore[type-arg]
    """A time in seconds: "2", "0.5", or with a unit, "500ms", "1m30s"."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, context: click.Context | None) -> Any:
        """Seconds, more than 0."""
        if not isinstance(value, str):
            return value
        try:
            seconds = float(value)
        except ValueError:
            seconds = self._with_unit(value, param, context)
        if not 0 < seconds < float("inf"):
            self.fail(f'"{value}" is not a time above 0: write seconds, such as 2, or 500ms', param, context)
        return seconds

    def _with_unit(self, value: str, param: click.Parameter | None, context: click.Context | None) -> float:
        from flaredb.model.units import parse_duration_ms

        try:
            return parse_duration_ms(value) / 1000
        except ValueError:
            self.fail(f'"{value}" is not a time: write seconds, such as 2, or 500ms', param, context)


SECONDS = SecondsType()


def timeout_option(meaning: str, default_s: float) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Decorator that adds the option --timeout to a command that waits."""
    seconds = click.FloatRange(min=0, min_open=True)
    return click.option(
        "--timeout", "timeout_s", type=seconds, metavar="SECONDS", default=default_s, show_default=True, help=meaning
    )


def waiting_options(meaning: str, default_s: float) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Decorator that adds the options --wait, which ``meaning`` explains, and --timeout to a command."""

    def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
        timeout = timeout_option("with --wait: give up waiting after that", default_s)
        return click.option("--wait", is_flag=True, help=meaning)(timeout(function))

    return decorate


SHARED_PLACES = {
    "cert": "security.cert-path",
    "key": "security.key-path",
    "insecure": "security.insecure",
    "log_level": "log.level",
    "log_file": "log.file.filename",
}


def tables_of(flags: Mapping[str, object], places: Mapping[str, str]) -> dict[str, Any]:
    """The settings that the flags override, as tables: {"addr": "x"} -> {"server": {"addr": "x"}}.

    ``places`` and SHARED_PLACES name the settings; a flag that neither has is named as its setting. Flags that are None
    were not given.
    """
    tables: dict[str, Any] = {}
    named = {**SHARED_PLACES, **places}
    for flag, value in flags.items():
        if value is None:
            continue
        *sections, key = named.get(flag, flag.replace("_", "-")).split(".")
        table = tables
        for section in sections:
            table = table.setdefault(section, {})
        table[key] = value
    return tables


def comma_list(text: str | None) -> list[str] | None:
    """Split "a,b" into its parts, without the spaces around them."""
    return None if text is None else [part.strip() for part in text.split(",") if part.strip()]


def labels(text: str | None) -> dict[str, str] | None:
    """Parse labels in tikv-server's form, "zone=east,host=h1". One without a value, as templates make it, is left out.

    Errors: ConfigError for a part without "=", or one that is not printable.
    """
    parts = comma_list(text)
    if parts is None:
        return None
    pairs = [part.partition("=") for part in parts]
    for name, equals, value in pairs:
        if not (name + value).isprintable():
            raise ConfigError(f"--labels {text!a}: labels must be printable text, such as zone=east")
        if not (name and equals):
            raise ConfigError(
                f'--labels "{text}": write name=value pairs with commas between, such as zone=east,host=h1'
            )
    return {name: value for name, _, value in pairs if value}
