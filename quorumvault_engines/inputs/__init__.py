"""Small files and option values, as people save and type them (commands.md, Files and secrets).

Every function raises `InputError`. Its argument `what` is the place that the person wrote:
"--password-file", "hsm.pin_file". No message repeats the content of a secret file.
"""


class InputError(ValueError):
    """An input cannot be used; one line that names the place, the cause and the next step."""
