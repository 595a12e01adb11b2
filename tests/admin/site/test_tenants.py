"""No machine serves a tenant with other settings than the vault's."""

import json
import re
import shutil
import tomllib
from itertools import permutations
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from msgspec.structs import replace

from node.config.tenants import SignInLimits, TenantTable, resolve_tenants
from quorumvault_admin.errors import AdminError, InvalidInputError
from quorumvault_admin.site import hand_out, site_file, tenant_tables
from quorumvault_admin.site.apply import Apply, Options
from quorumvault_engines.inputs.keys import read_private_key, read_public_key
from tests.support.deploy.site_folders import (
    CA_KEY,
    VAULT,
    command,
    compose_host,
    debian_host,
    file_of,
    files,
    replace_node,
    restore_vault,
)

SOURCE = VAULT / tenant_tables.SOURCE
KEY = 'public_key_file = "my-app.pem"\n'
LIMITS = "max_auth_age_s = 600\nguesses_per_sign_in = 3\n"
NEW_MACHINE = {"package": Path("spare/seat-1.package"), "backups": "s3://bucket/vault"}
EVERY_SETTING = """
[[tenants]]
name = "a \\"name\\" with \\u007f, \\n[hsm] and \\U0001F511"
iss = ["https://a.example.com", "https://b.example.com"]
public_key_file = "second.pem"
alg = "ES256"
kid = "1"
audience = "vault"
audience_claim = "azp"
account_claim = ["user", "id"]
abandon_name = "former"
abandon_account_claim = "sub"
integer_account = true
scope_claim = "roles"
restore_scope = "restore"
manage_scope = "manage"
allow_undo = true
device_claim = "phone"
max_token_bytes = 2048
max_lifetime_s = 600
auth_time_claim = "signed_in"
max_auth_age_s = 60
guesses_per_sign_in = 2

[[tenants]]
iss = "https://provider.example.com"
jwks_url = "https://provider.example.com/keys"
jwks_ca_file = "provider-ca.pem"
jwks_rsa_alg = "PS256"
grant = ["vault:restore", "vault:manage"]
any_device = true
"""
on_both = pytest.mark.parametrize("machine", [compose_host, debian_host], indirect=True)
new_nodes = pytest.mark.parametrize("task", [lambda: replace_node(1), restore_vault])


@pytest.fixture(autouse=True)
def _without_limits(_folder):
    """A vault whose tenant has neither a name nor limits, as earlier releases have created it."""
    SOURCE.write_text(tenant_tables.as_toml(tenant_tables.implied(("my-app", "probe"))))
    key = read_private_key(VAULT / hand_out.SIGNING_KEY_NAME, "key")
    file = replace(site_file.read(file_of(1)), tables=tenant_tables.read(SOURCE))
    file_of(1).write_bytes(site_file.encode(file.signed_with(key)))


def limit(path):
    path.write_text(path.read_text().replace(KEY, KEY + LIMITS))


def tenants(path):
    """What a node makes of the file."""
    found = resolve_tenants(path, list(tenant_tables.parse(tenant_tables.read(path))))
    return {each.name: each for each in found}


def settings(machine):
    return machine.host.node_layout().settings


def newest():
    return max(Path("sites").glob("prod-seat1-*"))


def hand_out_limits():
    limit(SOURCE)
    hand_out.write(VAULT)
    return newest()


def refused(machine, message, file=None, **options):
    before = files()
    with pytest.raises(AdminError, match=message):
        machine.apply(file, **options)
    assert files() == before


@pytest.fixture
def without_tables():
    """A coordinator as release 0.5.0 has left it. Returns the tables that it lacks."""
    tables, first = SOURCE.read_text(), site_file.read(file_of(1))
    SOURCE.unlink()
    file_of(1).write_bytes(site_file.encode(replace(first, tables=[], signer=b"", signature=b"")))
    return tables


@on_both
def test_a_new_vaults_tenant_has_a_name_and_both_limits_and_the_probe_has_none(machine, ceremonies):
    machine.apply(shutil.copy(ceremonies[0] / file_of(1), Path("new.site")))
    app, _probe = tenant_tables.read(settings(machine))
    assert app["name"] == app["iss"] == "my-app"
    limits = {name: each.limits for name, each in tenants(settings(machine)).items()}
    assert limits == {"my-app": SignInLimits(600, 3), "quorumvault-probe": SignInLimits()}


@on_both
@pytest.mark.parametrize("has_tables", [True, False])
def test_an_existing_tenant_gets_no_limits_on_a_new_machine(machine, request, has_tables):
    if not has_tables:
        request.getfixturevalue("without_tables")
    machine.apply(file_of(1))
    table = {"iss": "my-app", "alg": "EdDSA", "public_key_file": "my-app.pem"}
    assert tenant_tables.read(settings(machine))[0] == table


@pytest.mark.parametrize("limits", [None, "", *LIMITS.splitlines(keepends=True), LIMITS])
def test_site_files_names_a_tenant_that_lacks_a_limit(limits):
    if limits is None:
        SOURCE.unlink()
    else:
        SOURCE.write_text(SOURCE.read_text().replace(KEY, KEY + limits))
    code, said = command("site", "files", VAULT)
    assert code == 0
    assert ("do not give 'my-app' both sign-in limits" in said) == (limits != LIMITS)
    assert ("sign-in limits" in said) == (limits != LIMITS)


def add_tenant(limits=""):
    SOURCE.write_text(
        f'{SOURCE.read_text()}\n[[tenants]]\niss = "shop"\nalg = "EdDSA"\n{KEY}{limits}'
    )


def forget_the_tenants():
    """Release 0.10.0 does not record them."""
    record = json.loads((VAULT / hand_out.RECORD_NAME).read_text())
    del record["tenants"]
    (VAULT / hand_out.RECORD_NAME).write_text(json.dumps(record))


@pytest.mark.parametrize("forget", [lambda: shutil.rmtree("sites"), forget_the_tenants])
@pytest.mark.parametrize("limits", ["", *LIMITS.splitlines(keepends=True)])
def test_a_new_tenant_without_both_limits_needs_an_option_once(limits, forget):
    forget()
    add_tenant(limits)
    before = files()
    code, said = command("site", "files", VAULT)
    assert (code, files()) == (2, before)
    assert "do not give 'shop' both sign-in limits" in said
    option = re.search(r"--allow\S+", said)[0]
    assert [command("site", "files", VAULT, *each)[0] for each in ([option], [])] == [0, 0]


def test_a_new_tenant_with_both_limits_needs_no_option():
    add_tenant(LIMITS)
    assert command("site", "files", VAULT)[0] == 0


def test_no_tenant_is_new_in_a_rebuilt_cluster_directory():
    add_tenant()
    (VAULT / hand_out.RECORD_NAME).unlink()
    code, said = command("site", "files", VAULT)
    assert (code, "do not give 'my-app', 'shop' both" in said) == (0, True)


def test_a_renewal_that_hands_out_a_tenant_without_limits_says_so():
    add_tenant()
    code, said = command("certs", "renew", VAULT, "--node=1", f"--authority-key={CA_KEY}")
    assert (code, "'shop' both sign-in limits" in said) == (0, True)


@new_nodes
def test_a_replacement_and_a_restore_refuse_no_tenant(task):
    add_tenant()
    task()
    assert "shop" in tenant_tables.names(site_file.read(newest()).tables)


@pytest.mark.slow
@on_both
@new_nodes
def test_a_new_machine_gets_every_setting_of_the_vaults_tenants(machine, task):
    named = {key for each in tomllib.loads(EVERY_SETTING)["tenants"] for key in each}
    assert set(TenantTable.__struct_fields__) - named == {"jwks_file"}
    key = ec.generate_private_key(ec.SECP256R1()).public_key()
    pem = key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    SOURCE.with_name("second.pem").write_bytes(pem)
    shutil.copy(VAULT / "ca.pem", SOURCE.with_name("provider-ca.pem"))
    SOURCE.write_text(SOURCE.read_text() + EVERY_SETTING)
    limit(SOURCE)
    task()
    machine.apply(newest(), **NEW_MACHINE)
    assert tenants(settings(machine)) == tenants(SOURCE)
    assert tenants(settings(machine))["my-app"].limits == SignInLimits(600, 3)


@on_both
def test_a_change_is_shown_and_reloaded_and_spares_the_sites_own_settings(machine):
    def plan(file):
        return "\n".join(Apply(machine.host, Options(file=file), print).plan().lines)

    assert '"my-app" WITHOUT sign-in limits' in plan(file_of(1))
    machine.apply(file_of(1))
    own = '\n# For the audit.\n[[sinks]]\nname = "log"\nfile = "audit.log"\n'
    settings(machine).write_text(settings(machine).read_text() + own, "utf-16", newline="\r\n")
    assert '"my-app" with max_auth_age_s = 600' in plan(file := hand_out_limits())
    assert machine.apply(file) == ["validate", "reload"]
    assert tenants(settings(machine)) == tenants(SOURCE)
    assert own in settings(machine).read_text()


def test_an_unpacked_folder_has_the_tenants_for_helm_and_deploy():
    for file in (file_of(1), hand_out_limits()):
        given = f"--fingerprint={site_file.read(file).fingerprint}"
        assert command("site", "unpack", file, "--folder=site", given)[0] == 0
    assert tenants(Path("site/config/node.toml")) == tenants(SOURCE)


@pytest.mark.parametrize("name", ["node.toml", "my-app.pem"])
def test_an_edit_that_a_new_machine_would_lack_is_refused(machine, name):
    machine.apply(file_of(1))
    path = settings(machine).with_name(name)
    before = path.read_text()
    limit(path) if name == "node.toml" else shutil.copy(path.with_name("probe.pem"), path)
    for file in (None, file_of(1)):
        refused(machine, f"differs from the coordinator in .*{name}", file)
    path.write_text(before.partition("[[tenants]]")[0]) if name == "node.toml" else path.unlink()
    machine.apply(file_of(1))
    assert path.read_text() == before


@pytest.mark.slow
@on_both
@new_nodes
def test_no_settings_are_made_up_for_a_vault_that_has_run(machine, task, without_tables):
    task()
    refused(machine, r"has the vault's \[\[tenants\]\]", newest(), **NEW_MACHINE)
    machine.apply(newest(), start=False, **NEW_MACHINE)
    assert tenant_tables.read(settings(machine)) == []
    refused(machine, "sign-in limits", **NEW_MACHINE)
    assert "has no tenants/tenants.toml" in command("site", "files", VAULT)[1]
    SOURCE.write_text(without_tables)
    assert "start_node" in machine.apply(hand_out_limits(), **NEW_MACHINE)
    assert tenants(settings(machine))["my-app"].limits == SignInLimits(600, 3)


@on_both
def test_a_site_keeps_its_own_tenants_until_the_coordinator_has_the_same(machine, without_tables):
    machine.apply(file_of(1))
    limit(settings(machine))
    own = tenants(settings(machine))
    replace_node(1)
    machine.apply(newest(), force=True)
    SOURCE.write_text(without_tables)
    hand_out.write(VAULT)
    refused(machine, "differs from the coordinator", newest())
    machine.apply(hand_out_limits())
    assert tenants(settings(machine)) == own
    SOURCE.write_text(SOURCE.read_text().replace("600", "300"))
    hand_out.write(VAULT)
    machine.apply(newest())
    assert tenants(settings(machine))["my-app"].limits == SignInLimits(300, 3)


@pytest.mark.parametrize(
    "form",
    [(Encoding.DER, PublicFormat.SubjectPublicKeyInfo), (Encoding.OpenSSH, PublicFormat.OpenSSH)],
)
def test_the_coordinators_key_may_have_another_form_at_the_site(machine, form):
    machine.apply(file_of(1))
    path = settings(machine).with_name("my-app.pem")
    path.write_bytes(read_public_key(path, "key").public_bytes(*form))
    for file in (None, hand_out_limits()):
        assert machine.apply(file) == ["validate", "reload"]
    shutil.copy(SOURCE.with_name("probe.pem"), SOURCE.with_name(path.name))
    hand_out.write(VAULT)
    machine.apply(newest())
    assert tenants(settings(machine)) == tenants(SOURCE)


@pytest.mark.parametrize("start", [True, False])
@new_nodes
def test_a_new_machine_is_told_of_the_settings_that_do_not_travel(machine, task, start):
    def warns(file):
        plan = Apply(machine.host, Options(file=file, start=start, **NEW_MACHINE), print).plan()
        return any("[[subscriptions]]" in line for line in plan.lines)

    assert not warns(file_of(1))
    task()
    assert warns(newest())


@pytest.mark.parametrize("order", list(permutations(range(4))))
def test_each_comment_stays_above_its_table_when_the_tenants_are_replaced(tmp_path, order):
    own = [
        "# First.\n[[sinks]]\nn = 1\n",
        "# Second.\n[[sinks]]\nn = 2\n",
        "# Loud.\n[log]\nn = 3\n",
    ]
    parts = [[*own, '[[tenants]]\niss = "a"\n'][place] for place in order]
    (path := tmp_path / "node.toml").write_text("".join([*parts, '[[tenants]]\niss = "b"\n']))
    new = tenant_tables.implied(("é\x7f\x1b", "probe"))
    path.write_bytes(tenant_tables.replaced(path, new, are_shared=True))
    assert tenant_tables.read(path) == new
    assert path.read_text().startswith("".join(each for each in parts if each in own))


def test_tables_that_cannot_be_cut_out_of_node_toml_are_refused(machine):
    machine.apply(file_of(1))
    path = settings(machine)
    path.write_text(path.read_text().replace("[[tenants]]", '[["tenants"]]'))
    refused(machine, "cannot replace", hand_out_limits())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (f"{KEY}max_auth_age = 600\n", "unknown field `max_auth_age`"),
        (f"{KEY}max_auth_age_s = 1\n", "max_auth_age_s"),
        (f'{KEY}[hsm]\nmodule = "evil.so"\n', "unknown field `hsm`"),
        ('public_key_file = "../ca.pem"\n', "carries no path"),
        ('public_key_file = "missing.pem"\n', "missing.pem"),
        ('jwks_file = "keys.json"\n', "carries no jwks_file"),
        ("", "exactly one of|without public_key_file"),
    ],
)
def test_a_wrong_table_is_named_before_any_file_is_written(text, message):
    SOURCE.write_text(SOURCE.read_text().replace(KEY, text))
    before = files()
    with pytest.raises(InvalidInputError, match=message):
        hand_out.write(VAULT)
    assert files() == before
