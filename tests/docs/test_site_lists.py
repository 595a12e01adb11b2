"""Lists mean in the site what they mean on GitHub. `make site` checks the links of the site."""

from __future__ import annotations

import pytest

from tools.manual.lists import indent_lists


@pytest.mark.parametrize(
    ("written", "for_mkdocs"),
    [
        ("- a\n  - b\n- c\n", "- a\n    - b\n- c\n"),
        ("Steps:\n- a\n", "Steps:\n\n- a\n"),
        (
            "1. a\n\n   ```sh\n   - x\n     y\n   ```\n2. b\n\nEnd\n",
            "1. a\n\n    ```sh\n    - x\n      y\n    ```\n\n2. b\n\nEnd\n",
        ),
        ("```yaml\n- a\n  b\n```\n", "```yaml\n- a\n  b\n```\n"),
    ],
)
def test_the_content_of_an_item_is_indented_by_four_spaces(written, for_mkdocs):
    assert indent_lists(written) == for_mkdocs


@pytest.mark.parametrize(
    ("written", "for_mkdocs"),
    [
        ("1. It is\n   0. Stop.\n2. b\n", "1. It is 0. Stop.\n2. b\n"),
        ("The code is\n70. Stop.\n", "The code is 70. Stop.\n"),
        ("1. a\n   1. b\n   2. c\n", "1. a\n    1. b\n    2. c\n"),
    ],
)
def test_a_number_that_ends_a_sentence_begins_no_list(written, for_mkdocs):
    assert indent_lists(written) == for_mkdocs
