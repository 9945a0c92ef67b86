"""Byte order marks, which editors and spreadsheets on Windows put at the start of text files."""

_MARKED = ("utf-8", "utf-32-le", "utf-32-be", "utf-16-le", "utf-16-be")
"""The mark of UTF-32 begins like that of UTF-16, so it comes first."""


def marked_encoding(start: bytes) -> tuple[str, int]:
    """The encoding that a byte order mark names, and the length of the mark; ("", 0) without one."""
    for encoding in _MARKED:
        mark = "\ufeff".encode(encoding)
        if start.startswith(mark):
            return encoding, len(mark)
    return "", 0
