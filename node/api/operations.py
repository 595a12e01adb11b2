"""The operations of the client API: the server and the OpenAPI document both use this table."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from node.api.tokens import Scope
from node.problems import Code
from quorumvault_engines import api, events

if TYPE_CHECKING:
    from msgspec import Struct


@dataclass(frozen=True, slots=True)
class ApiOperation:
    """One method of one path.

    Attributes:
        name: the `operationId`.
        description: what a client must know besides the `summary`, in Markdown.
        problems: codes of this operation, in addition to those that all operations share.
        scopes: the token needs one of them; if empty, the operation needs no user's token.
        query: the names of its query parameters; all are counters and required.
        options: the names of optional query parameters, which are text.
        subscription: it needs the token of a tenant's subscription instead of a user's.

    """

    name: str
    method: str
    path: str
    summary: str
    answer: type[Struct]
    problems: tuple[Code, ...] = ()
    scopes: frozenset[Scope] = frozenset()
    body: type[Struct] | None = None
    query: tuple[str, ...] = ()
    options: tuple[str, ...] = ()
    subscription: bool = False
    description: str = ""


_RESTORE: Final = frozenset({Scope.RESTORE})
_MANAGE: Final = frozenset({Scope.MANAGE})
_UNDO: Final = frozenset({Scope.UNDO})

OPERATIONS: Final = (
    ApiOperation(
        "getVault",
        "GET",
        "/v1/vault",
        "Read the vault's id, public key and nodes.",
        api.VaultAnswer,
        (Code.MALFORMED,),
        description="`limit` is the number of guesses between two proofs. A restored vault adds"
        " the object `restored`. In that object, `epoch` is the restore epoch, and"
        " `guesses` is the highest number of guesses that an account can have right"
        " after the restore.",
    ),
    ApiOperation(
        "startRegistration",
        "POST",
        "/v1/registrations",
        "Evaluate a registration request. This stores nothing.",
        api.RegistrationStartAnswer,
        (Code.SIGN_IN_REQUIRED, Code.HSM_UNAVAILABLE),
        _MANAGE,
        api.RegistrationStartBody,
        options=("pins",),
        description="This request is the *start* of a registration. `verified` means that four or"
        " more data centers took part and agree.",
    ),
    ApiOperation(
        "putRegistration",
        "PUT",
        "/v1/registrations/{registration_id}",
        "Store a pending registration; safe to repeat. With `signature`, also activate an account's"
        " first registration. Set `confirm` only in requests that leave together with the first one"
        " that has this signature, because the answer may otherwise be out of date.",
        api.RegistrationAnswer,
        (
            Code.SIGN_IN_REQUIRED,
            Code.STALE,
            Code.CONFLICT,
            Code.PROOF_REJECTED,
            Code.HSM_UNAVAILABLE,
        ),
        _MANAGE,
        api.RegistrationBody,
        description="The answer to a repeated request says `active` if the registration has been"
        " activated since. The answers to the PUT and to the activation include"
        " `content`, which the node computes from what it has stored. `content` is"
        " absent if the node cannot compute it now.",
    ),
    ApiOperation(
        "activateRegistration",
        "POST",
        "/v1/registrations/{registration_id}/activation",
        "Activate the pending registration. This destroys the previous key.",
        api.ActivationAnswer,
        (Code.CONFLICT, Code.PROOF_REJECTED),
        _MANAGE,
        api.ActivationBody,
        description="The activation erases the previous registration, resets the count of"
        " guesses, and raises the era by one.",
    ),
    ApiOperation(
        "attempt",
        "POST",
        "/v1/attempts",
        "Make one guess; sending the same KE1 again is the same guess.",
        api.AttemptAnswer,
        (
            Code.SIGN_IN_REQUIRED,
            Code.NOT_REGISTERED,
            Code.SUPERSEDED,
            Code.EXHAUSTED,
            Code.LOCKED,
            Code.HSM_UNAVAILABLE,
            Code.LEDGER_FULL,
        ),
        _RESTORE,
        api.AttemptBody,
        options=("pins",),
        description="Within an era, the same `ke1` counts only once, even if copies arrive late"
        " or at different nodes. `replayed` marks a repetition. Each answer has a"
        " different, valid `ke2`. `guesses_remaining` is the number left after this"
        " guess. If `verify` is true, the node compares the shares of four or five"
        " data centers to detect a wrong share. `verified` says whether the node could"
        " compare them.",
    ),
    ApiOperation(
        "prove",
        "POST",
        "/v1/attempts/{attempt_id}/proof",
        "Prove that an attempt used the right password, and get the wrapped key."
        " A proof for an era that has passed gets the key too, but gives no guesses back.",
        api.ProofAnswer,
        (Code.SIGN_IN_REQUIRED, Code.SUPERSEDED, Code.PROOF_REJECTED, Code.HSM_UNAVAILABLE),
        _RESTORE,
        api.ProofBody,
        description="A proof resets the count of guesses and raises the era by one. You may"
        " repeat the request. A proof whose era has passed is *late*, and gets the key"
        " only as long as the registration is active.",
    ),
    ApiOperation(
        "getRecord",
        "GET",
        "/v1/record",
        "Read the state of the account.",
        api.RecordAnswer,
        scopes=_RESTORE | _MANAGE | _UNDO,
        options=("pins",),
        description="This read costs no guess. `state` is `none`, `active`, `exhausted` or"
        " `locked`. `registration_id` and `content` belong to the active registration,"
        " and are absent if there is none. No `content` is returned while the node's"
        " HSM is unavailable. `guesses_remaining` is 0 in the states `exhausted` and"
        " `locked`, and absent in `none`. Only a token with `vault:undo` gets `undone`, which says"
        " whether an undo has brought the active key back, and `deleted`, if a deletion can be"
        " undone.",
    ),
    ApiOperation(
        "deleteRecord",
        "DELETE",
        "/v1/record",
        "Delete the key. The tenant's backend can undo that for a week, unless it is final.",
        api.DeletionAnswer,
        (Code.SIGN_IN_REQUIRED, Code.STALE),
        _MANAGE,
        query=("era",),
        options=("reason", "final"),
        description="`era` is that of a fresh `GET /v1/record`. If nothing is left to delete, the"
        " call succeeds with any era, so it may be repeated. `final=true` erases the key at once,"
        " and also a key that was deleted earlier. A deletion is final too if it has"
        " `reason=moved`, if the key has no guess left, or if the vault is below level 6.",
    ),
    ApiOperation(
        "undoDeletion",
        "POST",
        "/v1/record/undo",
        "Bring a deleted key back with the guesses that it had; safe to repeat.",
        api.UndoAnswer,
        (Code.STALE, Code.CONFLICT, Code.NOT_REGISTERED),
        _UNDO,
        api.UndoBody,
        description="Take `era` and `deleted.registration_id` from a fresh `GET /v1/record`."
        " `conflict` means that the account has a newer key, and `not-registered` that the"
        " deleted key is gone. An undo drops a pending registration.",
    ),
    ApiOperation(
        "readEvents",
        "GET",
        "/v1/events",
        "Read the events of the tenant's accounts after a cursor.",
        events.EventsAnswer,
        (Code.MALFORMED, Code.TOKEN, Code.NO_QUORUM),
        options=("cursor", "skip"),
        subscription=True,
    ),
    ApiOperation(
        "getAccountKey",
        "GET",
        "/v1/events/account-key",
        "Read the key with which account names are hashed in the tenant's events.",
        events.AccountKeyAnswer,
        (Code.MALFORMED, Code.TOKEN),
        subscription=True,
    ),
)
