"""The licences of Python packages, from the metadata and the files of their wheels."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from licences.notices import Package, UnknownLicenceError

if TYPE_CHECKING:
    from importlib.metadata import Distribution

IDENTIFIERS: Final = frozenset({"Apache-2.0", "BSD-3-Clause", "MIT", "MPL-2.0", "PSF-2.0"})
"""The field `License` is free text. These values of it are SPDX identifiers too."""
UNDECLARED: Final = {
    "aiosignal": "Apache-2.0",
    "markdown-it-py": "MIT",
    "mdurl": "MIT",
    "segno": "BSD-3-Clause",
    "shellingham": "ISC",
    "webencodings": "BSD-3-Clause",
}
"""The licences of the packages whose metadata has no SPDX expression, as their texts state them."""

_NOTICE: Final = re.compile(
    r"\.dist-info/licenses/|/(LICEN[CS]E|COPYING|NOTICE)[^/]*(?<!\.py)(?<!\.pyc)$"
)


def package(wheel: Distribution) -> Package:
    """A wheel, packed or installed; raises UnknownLicenceError."""
    name = re.sub(r"[-_.]+", "-", wheel.name).lower()
    free_text = IDENTIFIERS.intersection(wheel.metadata.get_all("License", ()))
    known = [*wheel.metadata.get_all("License-Expression", ()), *free_text]
    if not known and name not in UNDECLARED:
        raise UnknownLicenceError(
            f"{name} names its licence in no SPDX expression; read the licence, and add it to"
            f" UNDECLARED in {__file__}"
        )
    files = sorted(each for each in wheel.files or () if _NOTICE.search(str(each)))
    texts = tuple(each.read_text("utf-8") for each in files)
    if not texts:
        raise UnknownLicenceError(f"the wheel of {name} has no licence text; use another version")
    source = f"https://pypi.org/project/{name}/{wheel.version}/"
    return Package(name, wheel.version, known[0] if known else UNDECLARED[name], source, texts)
