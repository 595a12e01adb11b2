"""The advice that ends every error message about a node that must be replaced."""

from __future__ import annotations


def replace_node(node_id: int | None = None) -> str:
    """Return the advice to replace a node whose data directory must never be used again."""
    if node_id is None:
        return (
            "replace the node with 'quorumvault member replace N --cluster DIR' (N: its id;"
            " docs/operate/replace.md)"
        )
    return (
        f"replace the node with 'quorumvault member replace {node_id} --cluster DIR'"
        " (docs/operate/replace.md)"
    )


def for_node(line: str, node_id: int) -> str:
    """Insert `node_id` into the advice to replace a node, if the message `line` has that advice."""
    return line.replace(replace_node(), replace_node(node_id))
