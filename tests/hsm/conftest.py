"""Real SoftHSM tokens in a directory for each test, and a seat provisioned on one of them."""

from __future__ import annotations

import secrets
import tempfile
from contextlib import closing
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final
from uuid import UUID

import pytest

import hsm
from hsm import device
from hsm.module import get_module
from hsm.provisioning import with_token
from tests.support.abilities import memory_folder
from tests.support.hsm.other_modules import (
    SOFTHSM,
    VendorModule,
    kryoptic_configuration,
    kryoptic_token,
    nss_token,
    yubico_libraries,
    yubihsm_token,
)
from tests.support.hsm.yubihsm_device import YubiHsm

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from hsm.module import Module
    from hsm.speed import Speed

CLUSTER: Final = UUID("00112233-4455-6677-8899-aabbccddeeff")
PIN: Final = "correct-pin-1234"
SO_PIN: Final = "officer-pin-5678"
ENROLMENT: Final = b"node 2, incarnation 0"


@dataclass
class SoftHsm:
    """A directory for SoftHSM tokens, and the keys of a ceremony with which to provision them."""

    root: Path
    ceremony: hsm.Ceremony
    opened: list[hsm.Hsm] = field(default_factory=list)

    @property
    def tokens(self) -> Path:
        return self.root / "tokens"

    def configure(self, **extra: str) -> None:
        self.tokens.mkdir(exist_ok=True)
        lines = {"directories.tokendir": str(self.tokens), "log.level": "ERROR", **extra}
        text = "".join(f"{name} = {value}\n" for name, value in lines.items())
        (self.root / "softhsm2.conf").write_text(text)

    def blank(self, pin: str = PIN) -> hsm.HsmSettings:
        """An initialised, empty token with a label of its own."""
        label = "vault-" + secrets.token_hex(6)
        hsm.init_token(SOFTHSM, token_label=label, so_pin=hsm.Pin(SO_PIN), pin=hsm.Pin(pin))
        return hsm.HsmSettings(SOFTHSM, label, hsm.Pin(pin))

    def provision(
        self,
        settings: hsm.HsmSettings,
        seat: int = 2,
        ceremony: hsm.Ceremony | None = None,
        **changed: object,
    ) -> Speed:
        made = ceremony or self.ceremony
        arguments: dict[str, object] = {
            "package": made.packages[seat],
            "words": made.shares[seat][:3],
            "cluster_id": CLUSTER,
            "seat": seat,
            "check_values": made.check_values,
            "enrolment": ENROLMENT,
            "threshold": made.threshold,
            "seats": made.seats,
            **changed,
        }
        return hsm.provision(settings, **arguments)

    def ready(self, seat: int = 2) -> hsm.HsmSettings:
        settings = self.blank()
        self.provision(settings, seat)
        return settings

    def hsm(
        self,
        settings: hsm.HsmSettings,
        seat: int = 2,
        check_values: Mapping[str, bytes] | None = None,
    ) -> hsm.Hsm:
        made = hsm.Hsm(
            settings,
            seat=seat,
            cluster_id=CLUSTER,
            check_values=check_values or self.ceremony.check_values,
        )
        self.opened.append(made)
        return made

    def started(self, seat: int = 2) -> hsm.Hsm:
        return self.start_on(self.blank(), seat)

    def start_on(self, blank: hsm.HsmSettings, seat: int = 2) -> hsm.Hsm:
        self.provision(blank, seat)
        made = self.hsm(blank, seat)
        made.start()
        return made

    on_token = staticmethod(with_token)
    """Lets a test change a token directly, without the vault's code."""

    def module(self) -> Module:
        return get_module(SOFTHSM)


@pytest.fixture(scope="session")
def ceremony() -> hsm.Ceremony:
    return hsm.run_ceremony(CLUSTER)


@pytest.fixture
def softhsm(ceremony: hsm.Ceremony, monkeypatch: pytest.MonkeyPatch) -> Iterator[SoftHsm]:
    """The token directory, in memory if possible, because each stamp needs several fsyncs."""
    monkeypatch.setattr(device, "HEALTH_EVERY_S", 0.1)
    with tempfile.TemporaryDirectory(dir=memory_folder()) as root:
        made = SoftHsm(Path(root), ceremony)
        made.configure()
        monkeypatch.setenv("SOFTHSM2_CONF", f"{root}/softhsm2.conf")
        yield made
        for opened in made.opened:
            opened.close()


@pytest.fixture(scope="session")
def vendor(tmp_path_factory: pytest.TempPathFactory) -> VendorModule:
    return VendorModule(tmp_path_factory.mktemp("vendor"))


@pytest.fixture
def yubihsm(softhsm: SoftHsm, monkeypatch: pytest.MonkeyPatch) -> Iterator[YubiHsm]:
    monkeypatch.setenv("LD_LIBRARY_PATH", str(yubico_libraries()))
    with closing(YubiHsm()) as made:
        yield made
        for opened in softhsm.opened:
            opened.close()


@pytest.fixture
def blank(
    softhsm: SoftHsm,
    vendor: VendorModule,
    monkeypatch: pytest.MonkeyPatch,
    request: pytest.FixtureRequest,
) -> Callable[[str], hsm.HsmSettings]:
    """A function that makes an empty token.

    The kind of token is "softhsm", "nss", "yubihsm", "kryoptic", or a profile of vendor_module.c.
    """
    monkeypatch.setenv("NSS_MAX_MP_PBE_ITERATION_COUNT", "2")  # NSS stretches the PIN for each key
    vendor.heal()
    vendor["logins"] = vendor["wrong_pins"] = 0

    def make(name: str) -> hsm.HsmSettings:
        if name == "nss":
            return nss_token(softhsm.root / "nss", "nss-" + secrets.token_hex(6), PIN)
        if name == "kryoptic":
            monkeypatch.setenv("KRYOPTIC_CONF", str(kryoptic_configuration(softhsm.root)))
            return kryoptic_token("kryoptic-" + secrets.token_hex(6), PIN)
        if name == "yubihsm":
            return yubihsm_token(request.getfixturevalue("yubihsm"))
        settings = softhsm.blank()
        if name == "softhsm":
            return settings
        return replace(settings, module=vendor.path, init_args=name)

    return make
