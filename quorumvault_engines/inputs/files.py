"""The reader of small files: bytes, text, secrets, JSON and TOML. A pipe is read like a file.

Text may be UTF-8, or UTF-16 with a byte-order mark, and may have any line ending. Only
passwords and PINs must be UTF-8. TOML and JSON are refused if they use a key twice or are nested
deeper than MAX_DEPTH. JSON may have neither comments nor a comma after the last item.
"""

from __future__ import annotations

import codecs
import io
import json
import os
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import webencodings

from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_BYTES: Final = 1 << 20
MAX_DEPTH: Final = 16
"""The deepest nesting of tables and lists that is accepted. Real files have four levels."""
VERBATIM: Final = ".verbatim"
"""A password or PIN file with this suffix is read as version 0.1.0 read every such file."""
MARK: Final = "\ufeff"

_FILE_SUFFIXES: Final = (".der", ".json", ".key", ".pem", ".txt", VERBATIM)
_FILE_NAMES: Final = ("pin", "so-pin")
"""The names that the installations give to the PIN files."""
_EARLIER: Final = f"(if version 0.1.0 set the secret from this file, add {VERBATIM} to its name)"
_KEY_PART: Final = r"""(?:[\w-]++|"(?:\\.|[^"\\\n])*+"|'[^'\n]*+')"""
_LONG_KEY: Final = rf"(?m)(?:^|[{{,])[ \t\[]*+(?:{_KEY_PART}[ \t]*+\.[ \t]*+){{{MAX_DEPTH}}}"
_LOOKALIKES: Final = {
    "^```": "a Markdown fence: remove it",
    "[\u2018-\u201e]": 'typographic quotes: type "',
    "[\u00a0\u200b\u202f\ufeff]": "a no-break or invisible space: type the line again",
    r'"[A-Za-z]:\\[^\\]': "a path with backslashes: write / or \\\\",
}


def place(path: Path | None, what: str) -> str:
    """Return a file's description for messages: `what`, then the path, or "(stdin)" for None."""
    if path is None:
        return f"{what} (stdin)"
    name = str(path)
    return f"{what} {name if name.isprintable() and name == name.strip() else repr(name)}"


def folder_of(path: Path) -> Path:
    """Return the folder to which the paths in a file are relative.

    That is the file's own folder, or the working directory if it is a pipe.
    """
    return path.resolve().parent if path.is_file() else Path.cwd()


def read_bytes(
    path: Path | None, what: str, limit: int = MAX_BYTES, *, secret: bool = False
) -> bytes:
    """The content of a file, or of stdin for None; never reads much more than `limit`.

    People sometimes pass the secret itself instead of a path. So if a `secret` file does not exist,
    the error shows only the nearest folder that does, unless the name is clearly that of a file.
    """
    where = place(path, what)
    try:
        if path is None:
            data = sys.stdin.buffer.read(limit + 1)
        else:
            with path.open("rb") as file:
                data = file.read(limit + 1)
    except OSError as error:
        if secret and path and not _is_file_name(path) and not os.path.lexists(path):
            folder = next(filter(os.path.isdir, path.absolute().parents))
            raise InputError(
                f"{what} cannot be read ({error.strerror}); give the path of a file, not the"
                f" secret itself. The path is not shown beyond {folder}"
            ) from None
        raise InputError(
            f"{where} cannot be read ({error.strerror}); check path and permissions"
        ) from error
    except ValueError:
        raise InputError(
            f"{what if secret else where} is not a file name; correct the path"
        ) from None
    if len(data) > limit:
        size = f"{limit} bytes" if limit % (1 << 20) else f"{limit >> 20} MiB"
        raise InputError(f"{where} is over {size}; is it the right file?")
    return data


def _is_file_name(path: Path) -> bool:
    return path.suffix in _FILE_SUFFIXES or path.name in _FILE_NAMES


def open_text(file: io.BufferedReader, errors: str) -> io.TextIOWrapper:
    """Open a file as text: UTF-8, or the encoding that its byte-order mark names.

    Line endings become LF. The byte-order mark is not removed.
    """
    _, encoding = webencodings.decode(file.peek(3)[:3], "utf-8")
    return io.TextIOWrapper(file, encoding.name, errors)


def decode_text(data: bytes, where: str, errors: str = "strict", *, zeros: bool = False) -> str:
    """Decode text, and remove its byte-order mark.

    `errors` is as for `bytes.decode`. NUL characters are refused unless `zeros` is set.
    """
    try:
        text = open_text(io.BufferedReader(io.BytesIO(data)), errors).read()
        end = -1 if zeros else text.find("\0")
    except UnicodeDecodeError as error:
        text = decode_text(data[: error.start], where, "replace", zeros=True)
        end = len(text)
    if end >= 0:
        line = text.count("\n", 0, end) + 1
        raise InputError(f"{where} is not UTF-8 text (line {line}); save it as UTF-8")
    return text.lstrip(MARK)


def read_text(path: Path | None, what: str, limit: int = MAX_BYTES, *, secret: bool = False) -> str:
    """The text of a file, as `decode_text` returns it."""
    return decode_text(read_bytes(path, what, limit, secret=secret), place(path, what))


def read_password(path: Path | None, what: str, note: Callable[[str], object]) -> str | bytes:
    """Return the only line of a UTF-8 file, with its spaces, or the bytes of a `VERBATIM` file.

    `note` is called with a message if the file has a byte-order mark, or white space around the
    password. An editor shows neither, and they may explain a wrong password.
    """
    data = read_bytes(path, what, secret=True).removesuffix(b"\n").removesuffix(b"\r")
    if data and path is not None and path.suffix == VERBATIM:
        return data
    where = place(path, what)
    password = _secret(data, where, strip=False)
    if data.startswith(codecs.BOM_UTF8):
        note(f"{where}: its byte-order mark is not part of the password {_EARLIER}")
    if password != password.strip():
        note(f"{where}: the white space at an end of its line is part of the password")
    return password


def read_pin(path: Path, what: str) -> str:
    """The only line of a UTF-8 file, without white space around it."""
    data = read_bytes(path, what, secret=True)
    if path.suffix == VERBATIM and _is_utf8(data) and (pin := data.decode().strip()):
        return pin
    return _secret(data, place(path, what), strip=True)


def _is_utf8(data: bytes) -> bool:
    return data.decode(errors="ignore").encode() == data


def _secret(data: bytes, where: str, *, strip: bool) -> str:
    """Decode a password or PIN, and refuse anything but a single line of UTF-8.

    A wrong secret costs a guess, so an ambiguous file is refused instead of interpreted.
    """
    if b"\0" in data or not _is_utf8(data):
        raise InputError(f"{where} is not UTF-8 text; save it as UTF-8 {_EARLIER}")
    text = decode_text(data, where)
    text = text.strip() if strip else text
    if not text:
        raise InputError(f"{where} is empty; write the secret into it")
    if "\n" in text:
        raise InputError(f"{where} has more than one line; keep only the secret's line {_EARLIER}")
    return text


def read_token(path: Path | None, what: str) -> str:
    """A bearer token, also in quotes, wrapped, or copied with its HTTP header."""
    return parse_token(read_text(path, what, secret=True), place(path, what))


def parse_token(text: str, where: str) -> str:
    """The token in a text, as `read_token` accepts it."""
    text = text.strip().strip("\"'")
    text = re.sub(r"(?i)^(?:authorization:\s*)?bearer\s+", "", text)
    token = "".join(line.strip() for line in text.split("\n"))
    if not re.fullmatch(r"[\w=-]+\.[\w=-]+\.[\w=-]+", token, re.ASCII):
        raise InputError(
            f"{where} does not hold a JWT (three parts, with dots between them);"
            " keep only the token in it"
        )
    return token


def read_json(path: Path | None, what: str, limit: int = MAX_BYTES) -> Any:
    """The value of a JSON file."""
    return parse_json(read_text(path, what, limit), place(path, what))


def parse_json(text: str, where: str) -> Any:
    """The value of JSON text in which no object has a key twice."""

    def unique(pairs: list[tuple[str, object]]) -> dict[str, object]:
        found: dict[str, object] = {}
        for key, value in pairs:
            if key in found:
                raise InputError(f"{where}: key {key[:60]!r} is used twice; remove one")
            found[key] = value
        return found

    if not text.strip():
        raise InputError(f"{where} is not JSON (it is empty); is it the right file?")
    try:
        return _shallow(json.loads(text, object_pairs_hook=unique), where)
    except InputError:
        raise
    except (ValueError, RecursionError) as error:
        advice = _advice(text, error)
        if isinstance(error, json.JSONDecodeError):
            if text.startswith(("//", "/*", "#"), error.pos):
                advice = "remove the comment"
            elif re.match(r",\s*[]}]", text[text.rfind(",", 0, error.pos + 1) :]):
                advice = "remove the comma after the last item"
        raise InputError(f"{where} is not JSON ({error}); {advice}") from None


def read_toml(path: Path, what: str) -> dict[str, Any]:
    """The table of a TOML file."""
    import tomllib  # noqa: PLC0415 - clients read no TOML

    text, where = read_text(path, what), place(path, what)
    if re.search(_LONG_KEY, text):  # tomllib needs quadratic memory for these
        raise InputError(f"{where} has a key of over {MAX_DEPTH} parts; is it the right file?")
    try:
        table = tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        reason = " ".join(str(error).split())
        raise InputError(f"{where} is not TOML ({reason}); {_advice(text, error)}") from None
    _shallow(table, where)
    return table


def _advice(text: str, error: Exception) -> str:
    """Return advice for a parser's error, naming a hard-to-see character in its line if any."""
    numbers = re.findall(r"line (\d+),? column \d+(?: \(char \d+)?\)$", str(error))
    line = text.split("\n")[int(numbers[0]) - 1] if numbers else ""
    causes = (cause for pattern, cause in _LOOKALIKES.items() if re.search(pattern, line))
    return next((f"that line has {cause}" for cause in causes), "correct it")


def _shallow(value: object, where: str) -> object:
    level = [value]
    for _ in range(MAX_DEPTH):
        level = [
            inner
            for each in level
            if isinstance(each, dict | list)
            for inner in (each.values() if isinstance(each, dict) else each)
        ]
    if level:
        raise InputError(f"{where} is nested over {MAX_DEPTH} levels deep; is it the right file?")
    return value
