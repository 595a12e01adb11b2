"""Keeps secrets out of the exceptions that leave a public call (I11).

Crash reporters and loggers read the local variables of every frame in a traceback, and of every
error in its chain. Nearly all our frames hold a password, a key or a token, and so do those of the
libraries that we call. So no frame leaves a public call: each is replaced with one that has the
same file, function and line, and no variables. The real frames are not cleared, because another
thread or task may still be running in them.
"""

from __future__ import annotations

import functools
import inspect
import os
import sys
import traceback
from types import FunctionType, GeneratorType, TracebackType
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator
    from types import FrameType

T = TypeVar("T")
Function = TypeVar("Function", bound="Callable[..., object]")

_PACKAGES: Final = frozenset({"quorumvault", "quorumvault_engines"})


class HiddenError(Exception):
    """Replaces a foreign exception in an error's chain, since its message may quote a secret."""


def hides_secrets(function: Function) -> Function:
    """Decorate a public function, plain or async, so that its exceptions carry no secrets."""
    if not inspect.iscoroutinefunction(function):

        @functools.wraps(function)
        def call(*arguments: object, **options: object) -> object:
            handled = sys.exception()
            try:
                result = function(*arguments, **options)
            except BaseException as error:
                del arguments, options
                _hide(error, handled)
                raise
            return _iterate(result) if isinstance(result, GeneratorType) else result

        return cast("Function", call)

    # An `async def` that is cancelled before it begins would show its arguments.
    @functools.wraps(function)
    def begin(*arguments: object, **options: object) -> object:
        coroutine: Any = _await(lambda: function(*arguments, **options))
        coroutine.__qualname__ = function.__qualname__
        return coroutine

    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(begin)
    else:
        code = cast("FunctionType", begin).__code__
        begin.__code__ = code.replace(co_flags=code.co_flags | inspect.CO_COROUTINE)  # type: ignore[attr-defined]
    return cast("Function", begin)


def methods_hide_secrets(kind: type[T]) -> type[T]:
    """Decorate a public class, so that the exceptions of its methods carry no secrets."""
    return decorate_methods(kind, hides_secrets)


def decorate_methods(kind: type[T], decorate: Callable[[Any], Any]) -> type[T]:
    """Decorate the constructor and all public methods of a class, except async generators."""
    for name, member in list(vars(kind).items()):
        if name == "__init__" or not name.startswith("_"):
            if isinstance(member, classmethod):
                setattr(kind, name, classmethod(decorate(member.__func__)))
            elif inspect.isfunction(member) and not inspect.isasyncgenfunction(member):
                setattr(kind, name, decorate(member))
    return kind


async def _await(begin: Callable[[], Awaitable[T]]) -> T:
    handled = sys.exception()
    try:
        return await begin()
    except BaseException as error:
        _hide(error, handled)
        raise


def _iterate(items: Iterator[T]) -> Iterator[T]:
    while True:
        handled = sys.exception()
        try:
            item = next(items)
        except StopIteration:
            return
        except BaseException as error:
            _hide(error, handled)
            raise
        yield item


def _hide(error: BaseException, handled: BaseException | None) -> None:
    """Remove the local variables and foreign messages from an error and its chain, in place.

    `handled` is the exception that the app was handling when it made the call. It stays unchanged.
    """
    cleaned: dict[int, tuple[BaseException, BaseException]] = {}

    def clean(each: BaseException, *, keep: bool) -> BaseException:
        if id(each) in cleaned:
            return cleaned[id(each)][1]
        shown = each if keep else HiddenError(_describe(each))
        cleaned[id(each)] = each, shown
        is_apps = keep and not _is_ours(type(each).__module__)
        for name in ("__cause__", "__context__", "__suppress_context__"):
            link = getattr(each, name)
            if isinstance(link, BaseException) and link is not handled:
                link = clean(link, keep=_is_kept(link, of_apps_error=is_apps))
            object.__setattr__(shown, name, link)  # the app's error may be a frozen dataclass
        if isinstance(shown, BaseExceptionGroup):
            for member in shown.exceptions:
                clean(member, keep=True)
        return shown.with_traceback(_without_variables(each.__traceback__))

    clean(error, keep=True)


def _is_kept(cause: BaseException, *, of_apps_error: bool) -> bool:
    """Whether an exception may stay in the chain, instead of being replaced by `HiddenError`.

    Our own errors stay, and so do those that the app has chained inside its own function.
    """
    if _is_ours(type(cause).__module__):
        return True
    frames = traceback.walk_tb(cause.__traceback__)
    return of_apps_error and not any(_is_ours(_module_of(frame)) for frame, _ in frames)


def _is_ours(module: object) -> bool:
    return str(module).partition(".")[0] in _PACKAGES


def _module_of(frame: FrameType) -> object:
    return frame.f_globals.get("__name__")


def _describe(error: BaseException) -> str:
    name = f"{type(error).__module__}.{type(error).__qualname__}".removeprefix("builtins.")
    if isinstance(error, OSError) and type(error).__module__ == "builtins":
        number = error.errno
        if isinstance(number, int) and 0 < number < 256:
            return f"{name}: {os.strerror(number)}"
    return f"{name} (its message is left out, because it may quote a secret)"


def _no_variables() -> Iterator[None]:
    """Provide an empty frame for the cleaned tracebacks.

    It is a generator, whose frame exists without running and has no link to a calling frame.
    """
    yield


def _without_variables(original: TracebackType | None) -> TracebackType | None:
    copy = None
    for frame, line in reversed(list(traceback.walk_tb(original))):
        real = frame.f_code
        code = _no_variables.__code__.replace(
            co_filename=real.co_filename,
            co_name=real.co_name,
            co_qualname=real.co_qualname,
            co_firstlineno=line or real.co_firstlineno,
        )
        empty = FunctionType(code, {"__name__": _module_of(frame)})().gi_frame
        # The entry must name a real instruction, or IPython would search for it for ever.
        copy = TracebackType(copy, empty, 0, code.co_firstlineno)
    return copy
