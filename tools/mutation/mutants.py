"""Makes the mutants of a file with mutmut's operators, and with seven that remove something.

`mutmut run` cannot take further operators, skips properties, and can leave out a message only
together with the rest of its line.
"""

import dataclasses
import re
from collections import Counter
from collections.abc import Collection, Iterator
from itertools import takewhile

import libcst as cst
from libcst.metadata import PositionProvider
from mutmut.mutation.mutators import mutation_operators

LEFT_OUT = {"argument.removal", "assignment", "lambda", "string.lower", "string.upper"}
"""These operators of mutmut are not used. The first three mostly make type errors, which mypy
finds. The others add nothing to `string.wrap`."""
CONTEXT_WORDS = 3


@dataclasses.dataclass(frozen=True)
class Mutant:
    name: str
    """The name shows the change. It has no line number, so that edits elsewhere do not alter it."""
    function: str
    original: str
    code: str
    lines: range
    """The lines of the changed statement."""


def mutants_of(source: str, wording: Collection[str]) -> Iterator[Mutant]:
    """Make a file's mutants. Skip the code named in `wording`, which only builds messages."""
    parsed = cst.MetadataWrapper(cst.parse_module(source))
    module, places, seen = parsed.module, parsed.resolve(PositionProvider), Counter[str]()
    for name, function in _functions(module):
        bare = function.with_changes(decorators=())
        original = module.code_for_node(bare)
        for statement, changed in _variants(bare, function, wording):
            code, place = module.code_for_node(changed), places[statement]
            label = f"{name}: {_difference(original, code)}"
            if name.endswith(".__init__") and "→ pass»" in label:
                continue  # a missing attribute fails in any test
            seen[label] += 1
            label += f" #{seen[label]}" if seen[label] > 1 else ""
            yield Mutant(label, name, original, code, range(place.start.line, place.end.line + 1))


def _functions(node: cst.CSTNode, prefix: str = "") -> Iterator[tuple[str, cst.FunctionDef]]:
    for child in node.children:
        if isinstance(child, cst.FunctionDef):
            yield prefix + child.name.value, child
        elif isinstance(child, cst.ClassDef):
            yield from _functions(child.body, f"{prefix}{child.name.value}.")


def _variants(
    node: cst.CSTNode, statement: cst.CSTNode, wording: Collection[str]
) -> Iterator[tuple[cst.CSTNode, cst.CSTNode]]:
    """Yield a changed statement and a mutated copy of the syntax node for each possible change."""
    if isinstance(node, cst.Annotation) or _is_wording(node, wording):
        return
    if isinstance(node, cst.AssignTarget) and isinstance(node.target, cst.Tuple):
        return  # unpacking into too few names fails in any test
    if isinstance(node, cst.BaseStatement) and not isinstance(node, cst.FunctionDef):
        statement = node
    for changed in _changes(node):
        lost = set(node.children) - set(changed.children)
        if not (lost and all(_is_wording(each, wording) for each in lost)):
            yield statement, changed
    for field in dataclasses.fields(node):
        value = getattr(node, field.name)
        is_list = isinstance(value, tuple | list)
        for i, child in enumerate(value if is_list else [value]):
            if isinstance(child, cst.CSTNode):
                for place, changed in _variants(child, statement, wording):
                    new = (*value[:i], changed, *value[i + 1 :]) if is_list else changed
                    yield place, node.with_changes(**{field.name: new})


def _changes(node: cst.CSTNode) -> Iterator[cst.CSTNode]:
    for kind, name, operator in mutation_operators:
        if isinstance(node, kind) and name not in LEFT_OUT:
            yield from operator(node)
    yield from _removals(node)


def _removals(node: cst.CSTNode) -> Iterator[cst.CSTNode]:
    match node:
        case cst.If():
            yield node.with_changes(test=cst.Name("False"))
        case cst.CompIf():
            yield node.with_changes(test=cst.Name("True"))
        case (
            cst.AugAssign()
            | cst.Assign(targets=[cst.AssignTarget(cst.Attribute() | cst.Subscript())])
        ):
            yield cst.Pass()
        case cst.BooleanOperation():
            neutral = cst.Name(str(isinstance(node.operator, cst.And)))
            yield from (node.with_changes(left=neutral), node.with_changes(right=neutral))
        case cst.Expr(value=cst.Call() | cst.Await() | cst.Yield()):
            yield node.with_changes(value=cst.Name("None"))
        case cst.Call(args=given):
            for i in (i for i, each in enumerate(given) if each.keyword):
                yield node.with_changes(args=(*given[:i], *given[i + 1 :]))
        case cst.Tuple(elements=items) if len(items) > 2:
            for i in range(len(items)):
                yield node.with_changes(elements=(*items[:i], *items[i + 1 :]))


def _is_wording(node: cst.CSTNode, names: Collection[str]) -> bool:
    match node:
        case cst.SimpleString(value=text):
            return re.search(r"\S \S", text[1:-1]) is not None
        case cst.Name(value=name):
            return name in names
        case cst.Attribute(value=owner, attr=attribute):
            return _is_wording(owner, names) or _is_wording(attribute, names)
        case cst.Arg(value=part) | cst.Call(func=part) | cst.FunctionDef(name=part):
            return _is_wording(part, names)
        case cst.Assign(targets=[cst.AssignTarget(target=part)]):
            return _is_wording(part, names)
        case cst.Tuple(elements=[_, *_] as items):
            return all(_is_wording(each.value, names) for each in items)
    return isinstance(node, cst.FormattedString | cst.ConcatenatedString)


def _difference(original: str, mutant: str) -> str:
    """Describe a change in one line, such as `if remaining «<= → <» 0: return`."""
    old, new = (
        re.findall(r" ?(?:[\w.]+|[<>=!]+|\S)", " ".join(re.sub(r"  # .*", "", code).split()))
        for code in (original, mutant)
    )
    start = _equal_words(old, new)
    end = _equal_words(old[start:][::-1], new[start:][::-1])
    before, after = old[:start][-CONTEXT_WORDS:], old[len(old) - end :][:CONTEXT_WORDS]
    was, now = ("".join(words[start : len(words) - end]).strip()[:40] for words in (old, new))
    return f"{''.join(before).strip()} «{was} → {now}» {''.join(after).strip()}".strip()


def _equal_words(old: list[str], new: list[str]) -> int:
    return sum(takewhile(bool, map(str.__eq__, old, new)))
