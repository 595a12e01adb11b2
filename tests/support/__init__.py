"""What tests share: servers, clients, builders of data, and the data of released versions.

The folders are named like the folders of the tests that use them most. Any test may import any of
these modules, and no test imports from another test file.
"""

import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
"""The root of the repository."""
PACKAGES = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["maturin"][
    "python-packages"
]
"""The Python packages that ship."""
