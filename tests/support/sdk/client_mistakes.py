"""For each scenario of the conformance test, a client with the mistake that it must find.

A row has the scenario, words of the report, and edits: a function of the released client,
a text in it, and what replaces the text.
"""

from __future__ import annotations

import inspect
import pkgutil
import textwrap
import types


def apply(monkeypatch, name: str, old: str, new: str) -> None:
    function = pkgutil.resolve_name(f"released_sdk.{name}")
    source = textwrap.dedent(inspect.getsource(function))
    assert old in source, f"{name} has changed: renew this mistake"
    module = compile(source.replace(old, new), name, "exec")
    codes = [each for each in module.co_consts if isinstance(each, types.CodeType)]
    monkeypatch.setattr(function, "__code__", codes[-1])


def never(name: str, condition: str) -> tuple[str, str, str]:
    return name, condition, "False"


def prepares(expression: str) -> tuple[str, str, str]:
    return "_protocol.password.password_bytes", "_prepared(password)", f"{expression}.encode()"


def forgets(field: str) -> tuple[str, str, str]:
    return (
        "_protocol.session.Session.begin",
        "= state",
        f"= msgspec.structs.replace(state, {field}=None)",
    )


def gives_up(condition: str) -> tuple[str, str, str]:
    line = "self.now = max("
    return (
        "_protocol.session.Session.record_reply",
        line,
        f"if {condition}: raise self.unavailable()\n    {line}",
    )


def misreads(code: str, error: str) -> tuple[str, str, str]:
    return (
        "_protocol.refusal.error_of",
        "kind = ",
        f"kind = {error} if problem.code == {code!r} else ",
    )


def lax_tls(settings: str) -> tuple[str, str, str]:
    return (
        "_io.transport.tls_context",
        "context.sslobject_class",
        f"{settings}; context.sslobject_class",
    )


NO_RETRY = gives_up("isinstance(reply, NoAnswer)")
IGNORES_FAILED_SAVE = (
    "_protocol.session.Session.save",
    "extend(error, otherwise)",
    "return self.update(**changes)",
)
REPEATS_UNSAVED = (
    "_protocol.attempt.begin",
    "    earlier = ",
    "    else: return attempt\n    earlier = ",
)
SAME_NODE = ("_protocol.attempt._send", "besides=attempt.tries", "")
SIGNS_AGAIN = (
    "_protocol.recovery.recover",
    "return (yield from proof.prove(session, right))",
    (
        "try: return (yield from proof.prove(session, right))\n"
        "        except proof.Superseded: session.forget_attempts()\n"
        "        begun = yield from attempt.begin(session, password)\n"
        "        right = yield from _try_forms(session, guess, begun, password)\n"
        "        return (yield from proof.prove(session, right))"
    ),
)
CHECKS_ERA = (
    "_protocol.recovery.recover",
    "return (yield from proof.prove(",
    (
        "if (yield from record.status(session)).era != right.answer.value.era:"
        " raise proof.Superseded('overtaken')\n"
        "        return (yield from proof.prove("
    ),
)
RESETS_AFTER_LATE_PROOF = (
    "_protocol.recovery.recover",
    "return (yield from proof.prove(",
    (
        "yield from proof.prove(session, right)\n"
        "        right = yield from _try_forms(session, guess, right.attempt, password)\n"
        "        return (yield from proof.prove("
    ),
)
ASKS_THE_LIAR_AGAIN = (
    "_protocol.saved_attempts.prefer_other_nodes",
    "session.state.attempts",
    "()",
)
NO_TAG = (
    "_protocol.sealing._open",
    "decrypt(nonce, sealed, aad)",
    "encrypt(nonce, sealed[:-16], aad)[:-16]",
)
ANY_URI = (
    "_io.transport.PinnedNode.check",
    "holder = _holder(certificate)",
    "return Holder(self.cluster_id, self.node, self.seat, self.node)",
)
COMPARES_AT_ONE = (
    ("_protocol.registration._send_to_three", "THRESHOLD_SEATS", "1"),
    ("_protocol.registration._compare", "THRESHOLD_SEATS", "1"),
    ("_protocol.registration._is_shown_by_three", "THRESHOLD_SEATS", "1"),
)
NO_CONTENT_CHECK = never(
    "_protocol.registration._is_shown_by_three", "each.value.content != new.content"
)
IGNORES_KEYS = ("_protocol.start.start", "session.signing_keys is None", "True")
IGNORES_FLAWS = never("_protocol.start._SignedShares._check_share", "flaw is not None")
LOST = (
    "vault",
    "start",
    "put",
    "comparison",
    "activation",
    "attempt",
    "witness",
    "proof",
    "delete",
)

MISTAKES = [
    (
        "status",
        "is 10, expected 7",
        ("_protocol.record.describe", "else record.guesses_remaining", "else 10"),
    ),
    ("status", "Authorization", ("_io.runner.FlowRunner._headers", "Bearer ", "")),
    (
        "register",
        "start to 2 of",
        ("_protocol.start._compared", "THRESHOLD_SEATS", "2"),
        ("_protocol.registration._start", "THRESHOLD_SEATS", "2"),
    ),
    ("register", "pending registration at 1", *COMPARES_AT_ONE),
    (
        "register",
        "active registration at 1",
        (
            "_protocol.registration._store_and_activate",
            "activated = ",
            "yield from ask(session, activate, ActivationAnswer); return []; ",
        ),
    ),
    (
        "register",
        "open `wrapped_key`",
        ("_protocol.registration.seal", "new_id, backup_key)", "b'', backup_key)"),
    ),
    (
        "register",
        "not contain the seed",
        ("_protocol.registration.seal", "new_id, seed)", "new_id, bytes(32))"),
    ),
    ("register", "`wrapped_key` contains", ("_protocol.registration.seal", "backup_key or ", "")),
    ("register", "registration_id:", ("_protocol.upload._path", 'id)}"', 'id)}="')),
    (
        "register",
        "is not a field",
        (
            "_protocol.registration._start",
            "encode(body)",
            "encode(body).replace(b'_k', b'K')",
        ),
    ),
    (
        "recover",
        "does not verify",
        ("_protocol.proof._sign", "seed, message", "seed, message[1:]"),
    ),
    (
        "recover",
        "`backup_key` is",
        ("_protocol.proof.open_key", "return key", "return key[::-1]"),
    ),
    (
        "recover",
        "without a new proof",
        ("_protocol.typed_password.run", "None if each.opened or", "None if"),
    ),
    ("wrong-password", "no second data center", SAME_NODE),
    ("delete", "`conflict`", ("_protocol.record.delete", "now.era", "0")),
    ("locked", "expected `locked`", misreads("locked", "NotRegistered")),
    ("new-password", "`already-registered`", forgets("registered")),
    (
        "key-of-another-device",
        "PUT",
        never("_protocol.registration.seal", "must_read and not first"),
    ),
    ("unknown-fields", "`unavailable`", gives_up("b'newer' in getattr(reply, 'body', b'')")),
    ("overtaken-start", "`tampered`", ("_protocol.start._compared", "each.value.era", "0")),
    ("overtaken-attempt", "`superseded`", CHECKS_ERA),
    ("overtaken-proof", "2 new proofs", RESETS_AFTER_LATE_PROOF),
    ("grace", "`exhausted`", ("_protocol.attempt._send", "list(OTHER_DEVICE_WAITS_S)", "[]")),
    ("password-nfc", "password bytes", prepares("password")),
    ("password-spaces", "password bytes", prepares("unicodedata.normalize('NFC', password)")),
    ("password-unchanged", "password bytes", prepares("unicodedata.normalize('NFKC', password)")),
    ("password-unchanged", "password bytes", prepares("password.strip()")),
    (
        "password-outside-profile",
        "password bytes",
        prepares("unicodedata.normalize('NFC', password)"),
    ),
    (
        "password-second-form",
        "`wrong-password`",
        ("_protocol.recovery._try_forms", "< LAST", "<= LAST"),
    ),
    (
        "password-last-guesses",
        "2 new KE1",
        ("_protocol.recovery._try_forms", "LAST_GUESSES", "2"),
    ),
    ("two-down", "`unavailable`", ("_protocol.start._compared", "THRESHOLD_SEATS", "4")),
    (
        "busy",
        "expected `ok`",
        never("_protocol.session.Session._record_problem", "reply.status >= 500"),
    ),
    ("slow-clock", "`token`", ("_protocol.failover._raise_if_confirmed", "2 if", "1 if")),
    ("expired-token", "expected `token`", misreads("token", "Refused")),
    *((f"lost-{step}", "`unavailable`", NO_RETRY) for step in LOST),
    ("killed-at-put", "no request reached", forgets("registration")),
    ("killed-at-activation", "no request reached", forgets("registration")),
    ("killed-at-attempt", "1 new KE1", forgets("attempt")),
    (
        "killed-at-proof",
        "POST /v1/attempts",
        ("_protocol.proof.prove", "opened=proof", "opened=None"),
    ),
    (
        "killed-with-typo",
        "`wrong-password`",
        ("_protocol.saved_attempts.was_made_with", "return opaque", "return True or opaque"),
    ),
    (
        "typo-after-attempt",
        "1 new KE1",
        ("_protocol.attempt.begin", "earlier_attempts=earlier", ""),
    ),
    (
        "typo-after-last-attempt",
        "1 new KE1",
        ("_protocol.saved_attempts.keep_or_drop", "Locked |", "Locked | Exhausted |"),
    ),
    (
        "typo-after-proof",
        "`exhausted`",
        ("_protocol.saved_proof.send", "_is_late(saved, status)", "True"),
    ),
    (
        "typo-after-pretended-proof",
        "`exhausted`",
        ("_protocol.saved_proof.send", "besides=first", "besides=None"),
    ),
    ("unsaved-repetition", "POST /v1/attempts ", REPEATS_UNSAVED),
    (
        "substituted-registration",
        "/activation",
        never("_protocol.registration._compare", "kept != new.content"),
    ),
    ("substituted-registration", "/activation", *COMPARES_AT_ONE),
    ("substituted-evaluation", "PUT", ("_protocol.start._compared", "each.value.response", "0")),
    ("lying-evaluation", "`wrong-password`", SAME_NODE),
    ("lying-locked", "`locked`", ("_protocol.failover.ask_any", ">= confirmed_by", ">= 1")),
    (
        "lying-superseded",
        "`superseded`",
        ("_protocol.proof.send", "confirmed_by=MAJORITY", "confirmed_by=2"),
    ),
    (
        "changed-registration-id",
        "registration_id",
        never("_protocol.start._check", "answer.registration_id != expected"),
    ),
    # The engine always checks the MAC, so the mistake is imitated by repairing the changed bit.
    (
        "changed-server-mac",
        "/proof",
        (
            "_protocol.attempt.open_ke2",
            "password, ke2,",
            "password, ke2[:-1] + bytes([ke2[-1] ^ 1]),",
        ),
    ),
    (
        "changed-attempt-id",
        "attempt_id",
        ("_protocol.attempt._send", "answer.attempt_id !=", "not"),
    ),
    ("changed-proof-box", "/proof", NO_TAG),
    ("changed-wrapped-key", "expected `tampered`", NO_TAG),
    ("oversized-answer", "is 1, expected 10", ("_io.transport._read", "> MAX", "> 2 * MAX")),
    ("oversized-answer", "`unavailable`", ("_io.transport._read", "> MAX", ">= MAX"), NO_RETRY),
    (
        "slow-answer",
        "`unavailable`",
        ("_io.transport.Transport._send", "total=timeout_s", "total=3"),
        gives_up("isinstance(reply, NoAnswer) and request.charges"),
    ),
    (
        "slow-body",
        "`unavailable`",
        # With an extra copy to the next node, the client would never reach the timeout.
        never("_protocol.round.Round.send", "all(each.is_overdue for each in awaited)"),
        gives_up("isinstance(reply, NoAnswer) and reply.timeout"),
    ),
    ("unsaved-registration", "PUT", IGNORES_FAILED_SAVE),
    ("unsaved-recovery", "POST /v1/attempts ", IGNORES_FAILED_SAVE),
    (
        "unsaved-recovery",
        "/proof",
        ("_protocol.session.Session.save", "raise\n", "if 'is right' not in otherwise: raise\n"),
        REPEATS_UNSAVED,
    ),
    (
        "expired-after-guess",
        "1 new KE1",
        (
            "_protocol.session.Session._record_problem",
            "self._record_charge(request, problem.charged)",
            "self.charged = problem.charged",
        ),
    ),
    ("token-renewal", "`token`", ("_io.runner.FlowRunner.__init__", "callable(token)", "False")),
    ("sign-in-required", "expected `sign-in-required`", misreads("sign-in-required", "Denied")),
    (
        "sign-in-fast-clock",
        "`sign-in-required`",
        ("_protocol.failover._raise_if_confirmed", "in ABOUT_THE_TOKEN", "== 'token'"),
    ),
    (
        "password-in-context",
        "password bytes",
        prepares("(password if '\\u200d' in password else unicodedata.normalize('NFC', password))"),
    ),
    (
        "password-refused",
        "password bytes",
        prepares(
            "(unicodedata.normalize('NFC', password) if password.isprintable() else password)"
        ),
    ),
    (
        "password-longest",
        "password bytes",
        ("_protocol.password._prepared", "<= MAX", "<= 2 * MAX"),
    ),
    (
        "change-password",
        "`wrapped_key` contains",
        (
            "_protocol.operations._change_password",
            "new, key, only_own=True",
            "new, None, replace=True",
        ),
    ),
    (
        "change-overtaken",
        "/activation",
        ("_protocol.operations._change_password", "only_own=True", "replace=True"),
    ),
    (
        "restored",
        "expected `rollback`",
        never("_protocol.agreement._accept_restore", "known is not None"),
    ),
    (
        "restored",
        "`rollback`, expected `ok`",
        (
            "_protocol.session.Session._check_receipt",
            "getattr(new, name) <",
            "getattr(new, name) % 2**32 <",
        ),
    ),
    ("restored-midway", "expected `conflict`", misreads("stale", "Refused")),
    (
        "lying-restore",
        "`rollback`",
        never("_protocol.session.Session._check_receipt", "new.restore_epoch > last.restore_epoch"),
    ),
    (
        "succession-move",
        "POST /v1/registrations ",
        ("_protocol.mover.Mover.move_key", "saved is None", "True"),
    ),
    (
        "succession-move",
        "still has the key",
        never("_protocol.mover.Mover.move_key", "registered.confirmed"),
    ),
    (
        "succession-overtaken",
        "/activation",
        ("_protocol.mover.Mover.activate", "!= self.move.source", "is None"),
    ),
    (
        "succession-other-key",
        "DELETE",
        ("_protocol.mover.Mover._erase_if_equal", "if equal and", "if"),
    ),
    (
        "succession-other-key",
        "`backup_key` is",
        ("_protocol.mover.Mover.read_new", "(self.new)", "(self.new, 1)"),
    ),
    (
        "succession-delete",
        "still has the key",
        ("_protocol.succession.delete", "yield from mover.erase_old(old)", "pass"),
    ),
    (
        "succession-delete",
        "expected `not-registered`",
        (
            "_protocol.succession.recover",
            "was_used((yield from mover.read_new()).era)",
            "(yield from mover.read_new()).registration_id",
        ),
    ),
    (
        "succession-restored",
        "`not-registered`",
        (
            "_protocol.succession.mover_for",
            "was_used((yield from record.status(session)).era)",
            "(yield from record.status(session))",
        ),
    ),
    ("succession-register", "PUT", never("_protocol.succession.register", "not consent.replace")),
    (
        "succession-register",
        "still has the key",
        ("_protocol.succession.resume", "yield from mover.clean_up", "pass  # "),
    ),
    (
        "succession-own-key",
        "`already-registered`",
        ("_protocol.state.State.for_vaults", "previous=alone", ""),
    ),
    (
        "succession-retired",
        "`not-saved`",
        ("_protocol.state.State.for_vaults", "State() if", "alone if"),
    ),
    ("succession-ranges", "no active", ("connection.VaultMap._range_of", "_right", "_left")),
    (
        "succession-ranges",
        "no active",
        ("connection.VaultMap._range_of", "(name)", "(name.lower())"),
    ),
    (
        "register-if-absent",
        "PUT",
        ("_protocol.registration.check_replaceable", "if consent.if_absent and", "if False and"),
    ),
    (
        "password-unicode-version",
        "password bytes",
        never("_protocol.password.password_bytes", "_unassigned().search(password)"),
    ),
    (
        "password-no-nfd-guess",
        "2 new KE1",
        ("_protocol.password.other_form", "if nfd_guess or", "if True or"),
    ),
    ("one-proof-refused", "2 new proofs", SIGNS_AGAIN),
    (
        "one-proof-change",
        "allowed: 0",
        ("_protocol.proof.open_key", "attempt=signed,", ""),
    ),
    (
        "one-try-repeated",
        "/proof",
        ("_protocol.typed_password.dated", "date_s)", "date_s, tries=())"),
    ),
    (
        "spoiled-last-guess",
        "`wrong-password`",
        ("_protocol.attempt.try_password", "else 3", "else 2"),
    ),
    (
        "pretended-deletion",
        "still has the key",
        ("_protocol.record.erase", "if confirm", "if False"),
    ),
    ("one-try-others-away", "/proof", SAME_NODE),
    (
        "one-try-others-refuse",
        "/proof",
        (
            "_protocol.attempt._send",
            "is_own_doing = ",
            "attempt = replace(attempt, tries=()); is_own_doing = ",
        ),
    ),
    *(
        (name, "`superseded`, expected `ok`", ASKS_THE_LIAR_AGAIN)
        for name in ("lying-era", "witness-after-failover", "witness-after-verify")
    ),
    (
        "witness-falls-silent",
        "allowed: 0",
        never("_protocol.saved_proof._send_own", "not saved.has_lapsed"),
    ),
    ("witness-behind", "`superseded`", CHECKS_ERA),
    ("witness-old-nodes", "2 new proofs", SIGNS_AGAIN),
    (
        "witness-old-nodes",
        "`superseded`, expected `ok`",
        ("_protocol.saved_proof._send_own", "not saved.has_lapsed", "True"),
    ),
    ("witness-away", "`unavailable`", CHECKS_ERA),
    (
        "witness-other-registration",
        "PUT",
        ("_protocol.state.State.is_unconfirmed_key", "return ", "return False and "),
    ),
    (
        "overtaken-status",
        "PUT",
        (
            "_protocol.registration.seal",
            "starts = yield from _start(session, start_body, keys)",
            (
                "early = yield from globals()['status_at'](session, 1)"
                "; status_at = lambda *_: (yield from ()) or early"
                "; starts = yield from _start(session, start_body, keys)"
            ),
        ),
    ),
    (
        "content-of-one-node",
        "/activation",
        ("_protocol.registration._is_shown_by_three", "len(shown)", "len(answers)"),
    ),
    (
        "first-key-only-stored",
        "no active registration",
        ("_protocol.registration._store_and_activate", "if is_active:", "if activators:"),
    ),
    ("first-key-other-content", "expected `tampered`", NO_CONTENT_CHECK),
    (
        "first-key-resumed",
        "later copy",
        ("_protocol.registration.resume", "registration, None,", "registration, None, (0, 1, 2),"),
    ),
    ("first-key-deleted", "delayed PUT", never("_protocol.record.erase", "not was_used(era)")),
    (
        "first-key-rollback",
        "expected `rollback`",
        never("_protocol.registration.seal", "session.state.receipt is not None"),
    ),
    ("content-after-put", "/activation", NO_CONTENT_CHECK),
    ("content-after-activation", "expected `tampered`", NO_CONTENT_CHECK),
    (
        "signed-two-down",
        "`unavailable`",
        ("_protocol.start._signed", "ask(THRESHOLD_SEATS)", "ask(4)"),
    ),
    ("signed-one-liar", "`tampered`", ("_protocol.start._signed", "< len(shares.keys)", "< 0")),
    ("signed-no-share", "PUT", IGNORES_KEYS),
    ("signed-change", "PUT", IGNORES_KEYS),
    ("signed-by-two", "PUT", IGNORES_FLAWS),
    ("signed-wrong-proof", "PUT", IGNORES_FLAWS),
    (
        "signed-result",
        "PUT",
        ("_protocol.start._SignedShares.agreeing", "signed_shares_agreeing(answers)", "[0, 1, 2]"),
    ),
    ("rollback", "expected `rollback`", forgets("receipt")),
    (
        "other-suite",
        "POST",
        ("_protocol.session.Session.learn", "(SUITE, KSF)", "(SUITE, info.ksf)"),
    ),
    (
        "other-opaque-key",
        "POST",
        ("_protocol.session.Session._check_pins", "pins.opaque_public_key", "None"),
    ),
    (
        "certificate-authority",
        "GET /v1/record",
        lax_tls("context.check_hostname = False; context.verify_mode = ssl.CERT_NONE"),
        ANY_URI,
    ),
    ("certificate-host", "GET /v1/record", lax_tls("context.check_hostname = False")),
    ("certificate-cluster", "GET /v1/record", ANY_URI),
    ("certificate-node", "GET /v1/record", ANY_URI),
    (
        "certificate-seat",
        "GET /v1/record",
        (
            "_io.transport.PinnedNode.check",
            "_holder(certificate)",
            "Holder(self.cluster_id, (n := _holder(certificate).node), self.seat, n)",
        ),
    ),
    (
        "certificate-successor",
        "`unavailable`",
        ("_io.transport.PinnedNode._fits", "in_seat and", "False and"),
    ),
]
