"""Readers of the small files and option values that people write (commands.md, Files and secrets).

Every function raises `InputError`. Its argument `what` names the option or setting for the message,
such as "--password-file" or "hsm.pin_file". No message repeats the content of a secret file.
"""


class InputError(ValueError):
    """An input cannot be used; one line that names the place, the cause and the next step."""
