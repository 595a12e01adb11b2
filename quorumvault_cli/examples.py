"""Examples of every command, for the end of its help and for docs/reference/commands.md.

A test checks each against the real commands.
"""

from __future__ import annotations

from typing import Final

EXAMPLES: Final[dict[str, tuple[str, ...]]] = {
    "demo": (
        "quorumvault demo",
        "quorumvault demo --root my-vault --stay",
        "quorumvault demo --origin http://localhost:5173",
        "quorumvault demo --exec 'quorumvault cluster status'",
        "quorumvault demo --sign-in-limits --webhook http://127.0.0.1:3000/vault --exec 'npm test'",
    ),
    "token": (
        "quorumvault token --connection connection.json --account ivan",
        "quorumvault token --connection connection.json --account ivan --auth-time 1800000000",
    ),
    "bench": ("quorumvault bench --connection connection.json --clients 64 --seconds 10",),
    "doctor": (
        "quorumvault doctor --config /etc/quorumvault/node.toml",
        "quorumvault doctor --config /etc/quorumvault/node.toml --token-file token",
        "quorumvault doctor --online --connection connection.json",
    ),
    "probe": (
        "quorumvault probe --connection connection.json",
        "quorumvault probe --connection connection.json --forever --every 30",
        "quorumvault probe --connection connection.json --key probe.key --listen '[::]:9091'",
        "quorumvault probe --connection probe.json --listen 0.0.0.0:9091 --token-command a=./token",
    ),
    "events": (
        "quorumvault events --connection connection.json --level warning",
        "quorumvault events --connection connection.json --node 3 --follow",
    ),
    "conformance": (
        "quorumvault conformance --exec ./my-client",
        "quorumvault conformance --exec ./my-client --only 'lost-*' -o json",
        "quorumvault conformance --port 8700 --host 10.0.2.2",
    ),
    "completion": (
        "quorumvault completion bash > ~/.local/share/bash-completion/completions/quorumvault",
    ),
    "audit export": ("quorumvault audit export --connection connection.json",),
    "audit prune": ("quorumvault audit prune --connection connection.json --before 2026-06-01",),
    "audit show": (
        "quorumvault audit show --connection connection.json --kind locked",
        "quorumvault audit show --connection connection.json --since 2026-06-01 --count",
    ),
    "audit verify": (
        "quorumvault audit verify trail.jsonl --connection connection.json",
        "quorumvault audit verify trail.jsonl --ca ca.pem",
    ),
    "cluster create": (
        (
            "quorumvault cluster create vault --name prod --node frankfurt@10.1.0.1 "
            "--node amsterdam@10.2.0.1 --node paris@10.3.0.1 --node dublin@10.4.0.1 "
            "--node stockholm@10.5.0.1 --shares-dir words --sites --tenant my-app"
        ),
    ),
    "site files": ("quorumvault site files vault",),
    "site apply": (
        "quorumvault site apply prod-seat1-v1.site",
        "quorumvault site apply prod-seat1-v1.site --hsm /opt/vendor/libpkcs11.so --no-start",
        "quorumvault site apply --image quorumvault:0.11.0",
        "quorumvault site apply prod-seat1-v4.site --from s3://bucket/vault",
    ),
    "site unpack": ("quorumvault site unpack prod-seat1-v1.site --folder site",),
    "site request": ("quorumvault site request",),
    "site erase": ("quorumvault site erase --old",),
    "site script": ("quorumvault site script --image registry.example.com/quorumvault:0.11.0",),
    "certs sign": (
        "quorumvault certs sign vault prod-seat1.request --authority-key offline/ca.key",
    ),
    "cluster status": (
        "quorumvault cluster status --connection connection.json",
        "quorumvault cluster status --connection connection.json --watch",
    ),
    "cluster guesses": ("quorumvault cluster guesses --connection connection.json",),
    "cluster members": ("quorumvault cluster members --connection connection.json",),
    "cluster backup": (
        "quorumvault cluster backup /mnt/backups --connection connection.json",
        "quorumvault cluster backup s3://bucket/vault --connection connection.json --service",
        "quorumvault cluster backup /mnt/backups --connection connection.json --node 4",
    ),
    "cluster backups": (
        "quorumvault cluster backups /mnt/backups",
        "quorumvault cluster backups s3://bucket/vault --max-age 2 -o json",
    ),
    "cluster deploy": (
        "quorumvault cluster deploy site-3.toml --dry-run",
        "quorumvault cluster deploy inventory.toml --seat 3",
    ),
    "cluster finalize": (
        "quorumvault cluster finalize --cluster vault --dry-run",
        "quorumvault cluster finalize --cluster vault",
    ),
    "cluster app-file": (
        "quorumvault cluster app-file app.json --connection operator/connection.json",
    ),
    "cluster succession": (
        "quorumvault cluster succession both.json --current new.json --previous old.json",
    ),
    "cluster restore": (
        "quorumvault cluster restore vault --from s3://backups/vault --dry-run",
        "quorumvault cluster restore vault --from /mnt/backups --without 3 --host 2=10.6.0.1",
        "quorumvault cluster restore vault --from /mnt/backups --ended-until 2026-12-24T18:30:00Z",
    ),
    "member replace": (
        "quorumvault member replace 4 --cluster vault --dry-run",
        "quorumvault member replace 4 --cluster vault --wait",
    ),
    "member update": (
        "quorumvault member update 3 --cluster vault --host paris.vault.example.com",
        "quorumvault member update 3 --cluster vault --client vault-3.example.com:443 --dry-run",
    ),
    "member sync": ("quorumvault member sync --cluster vault",),
    "node run": ("quorumvault node run --config /etc/quorumvault/node.toml",),
    "node drain": ("quorumvault node drain 3 --connection connection.json --wait 30",),
    "node undrain": ("quorumvault node undrain 3 --connection connection.json",),
    "node reload": ("quorumvault node reload 3 --connection connection.json",),
    "node compact": ("quorumvault node compact --config /etc/quorumvault/node.toml",),
    "node restore": (
        "quorumvault node restore --config node.toml --from s3://backups/vault",
        "quorumvault node restore --config node.toml --from s3://backups/vault --check",
    ),
    "leader transfer": (
        "quorumvault leader transfer --connection connection.json --shard 7 --to 2",
        "quorumvault leader transfer --connection connection.json --shard all --to 2",
    ),
    "leader balance": ("quorumvault leader balance --connection connection.json",),
    "hsm provision": (
        (
            "quorumvault hsm provision --cluster-file cluster.json --node 1 --package seat-1.pkg "
            "--module /usr/lib/softhsm/libsofthsm2.so --token-label vault --pin-file pin"
        ),
        (
            "quorumvault hsm provision --cluster-file cluster.json --node 1 --package seat-1.pkg "
            "--check"
        ),
    ),
    "hsm repack": (
        "quorumvault hsm repack --package seat-1.package --out new.package --shares-dir words",
    ),
    "hsm change-pin": (
        (
            "quorumvault hsm change-pin --module /usr/lib/softhsm/libsofthsm2.so "
            "--token-label vault --pin-file pin --new-pin-file pin.new"
        ),
    ),
    "hsm destroy": (
        (
            "quorumvault hsm destroy --module /usr/lib/softhsm/libsofthsm2.so --token-label vault "
            "--pin-file pin"
        ),
    ),
    "config validate": ("quorumvault config validate --config node.toml",),
    "config show": ("quorumvault config show --effective --config node.toml",),
    "certs issue": (
        "quorumvault certs issue vault --operator ada --role support --out ada",
        "quorumvault certs issue vault --node 3 --out node-3",
    ),
    "certs withdraw": ("quorumvault certs withdraw vault --operator ada",),
    "certs renew": (
        "quorumvault certs renew vault --node 3",
        "quorumvault certs renew --config node.toml --if-due --sign-command /usr/local/bin/sign",
    ),
    "certs authority": (
        "quorumvault certs authority vault --next",
        "quorumvault certs authority vault --switch",
        "quorumvault certs authority vault --finish",
    ),
    "certs list": ("quorumvault certs list vault",),
    "certs show": ("quorumvault certs show ca.pem cert.pem",),
    "record register": ("quorumvault record register --connection connection.json --account bob",),
    "record recover": (
        "quorumvault record recover --connection connection.json --account bob",
        (
            "quorumvault record recover --endpoint https://10.1.0.1:8443 --ca ca.pem "
            "--token-file token --password-file -"
        ),
    ),
    "record change-password": (
        "quorumvault record change-password --connection connection.json --account bob",
    ),
    "record status": ("quorumvault record status --connection connection.json --account bob",),
    "record delete": (
        "quorumvault record delete --connection connection.json --account bob --yes",
    ),
    "record undo": (
        "quorumvault record undo --connection backend.json --account bob",
        (
            "quorumvault record undo --connection backend.json --accounts accounts.txt "
            "--since 2026-12-24T18:30:00Z"
        ),
    ),
    "backup enable": (
        (
            "quorumvault backup enable --password --storage s3://my-bucket/phone "
            "--connection connection.json --account bob"
        ),
        "quorumvault backup enable --key --storage /mnt/stick/phone",
    ),
    "backup create": (
        "quorumvault backup create ~/Messages ~/Photos --exclude '*.tmp'",
        "quorumvault backup create",
        "quorumvault backup create --keep 90 --drop /mnt/stick",
    ),
    "backup list": ("quorumvault backup list", "quorumvault backup list --files"),
    "backup verify": ("quorumvault backup verify",),
    "backup restore": (
        (
            "quorumvault backup restore ~/Restored --password --storage s3://my-bucket/phone "
            "--connection connection.json --account bob"
        ),
        "quorumvault backup restore ~/Restored --only Photos/2026",
        "quorumvault backup restore ~ --missing --at 2026-12-24 --device phone",
    ),
    "backup status": ("quorumvault backup status --guesses",),
    "backup change-password": ("quorumvault backup change-password",),
    "backup switch": ("quorumvault backup switch --key", "quorumvault backup switch --password"),
    "backup new-key": (
        "quorumvault backup new-key",
        "quorumvault backup new-key --old-digits-file /mnt/stick/old-digits.txt",
        "quorumvault backup new-key --leaked",
    ),
    "backup recover": (
        "quorumvault backup recover",
        "quorumvault backup recover --key --storage /mnt/stick/phone",
    ),
    "backup check-password": ("quorumvault backup check-password",),
    "backup show-digits": ("quorumvault backup show-digits",),
    "backup forget": (
        "quorumvault backup forget old-phone",
        "quorumvault backup forget --backup 12 --backup 13 --now",
    ),
    "backup disable": (
        "quorumvault backup disable --keep-copies",
        "quorumvault backup disable --delete-copies --no-other-device --delete-vault-key",
    ),
    "chaos drill": ("quorumvault chaos drill --connection probe.json --html drill.html",),
    "chaos inject": (
        "quorumvault chaos inject kill 1 2 --connection connection.json",
        "quorumvault chaos inject partition 1,2 3,4,5 --connection connection.json",
        "quorumvault chaos inject --compose deploy heal",
    ),
    "chaos run": (
        "quorumvault chaos run --random --duration 60 --seed 7",
        "quorumvault chaos run --schedule faults.txt",
    ),
    "chaos list": ("quorumvault chaos list",),
    "chaos sim": ("quorumvault chaos sim --seeds 1..20", "quorumvault chaos sim --restores 2"),
    "debug bundle": (
        "quorumvault debug bundle --connection connection.json --output bundle.tar.gz",
    ),
}
