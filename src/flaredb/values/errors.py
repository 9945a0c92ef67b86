"""What happens to a value that does not read back equal."""


class ConversionWarning(RuntimeWarning):
    """A value was written, but it reads back as another type, such as a tuple as a list or a datetime as text.

    Pass a value of the declared type, or declare the type that it has.
    """


class ChangedError(ValueError):
    """A value would read back with other content, or as another class."""
