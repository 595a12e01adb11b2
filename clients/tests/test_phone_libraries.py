"""The core as it is built for Android and Apple's platforms. It is linked here, but cannot run."""

from __future__ import annotations

import plistlib
import re
import subprocess
from pathlib import Path

import pytest

from clients.tests.native_code import (
    APPLE_TARGETS,
    CLIENTS,
    EXPORTS,
    clang,
    run,
    rust_library,
    symbols,
)
from clients.tests.support import ROOT, tools
from quorumvault._constants import VERSION
from tests.support.docs.pages import blocks

REQUIRED_REASONS = {
    "FileTimestamp": r"[fl]?stat|fstatat|f?getattrlist\w*|(creation|\w*[mM]odification)Date(Key)?",
    "SystemBootTime": r"mach_absolute_time|systemUptime",
    "DiskSpace": r"f?statv?fs|f?getattrlist\w*|volume\w+Capacity\w*|system(Free)?Size",
    "UserDefaults": r"UserDefaults",
    "ActiveKeyboards": r"activeInputModes",
}
"""The names for which the App Store wants a reason in the privacy manifest, by category."""
NDK_CLANG = """#!/bin/sh
exec "{clang}" --target={target} --ld-path="{lld}" -nostdlib -L"{libraries}" "$@"
"""
"""The NDK's compilers are such scripts around clang. It also has Android's libraries."""
ANDROID_LIBRARIES = ("c", "dl", "log", "m", "unwind")

pytestmark = [pytest.mark.platform, pytest.mark.timeout(2400)]


@pytest.fixture(scope="module")
def archive(tmp_path_factory):
    folder = tmp_path_factory.mktemp("platforms")
    command = "make", "-s", "-C", CLIENTS, "package-apple", f"PLATFORMS={folder}"
    run(*command, QUORUMVAULT_OLDER_RUST="yes")
    (found,) = folder.iterdir()
    return found


@pytest.fixture(scope="module")
def package(archive, tmp_path_factory):
    folder = tmp_path_factory.mktemp("apple")
    run("tar", "-xzf", archive, "-C", folder)
    return folder / "Quorumvault"


@pytest.fixture(scope="module")
def slices(package):
    """Each library of the XCFramework with its entry in Info.plist."""
    framework = package / "CQuorumvault.xcframework"
    entries = plistlib.loads((framework / "Info.plist").read_bytes())["AvailableLibraries"]
    assert len(entries) == 3
    return [(framework / each["LibraryIdentifier"] / each["LibraryPath"], each) for each in entries]


def test_each_apple_library_is_what_its_entry_says_and_exports_only_the_header(slices):
    apple = tools("apple") / "bin"
    numbers = {("macos", None): "1", ("ios", None): "2", ("ios", "simulator"): "7"}
    for library, entry in slices:
        processors = run(apple / "lipo", "-archs", library).split()
        assert sorted(processors) == entry["SupportedArchitectures"]
        assert (library.parent / entry["HeadersPath"] / "CQuorumvault/module.modulemap").exists()
        platform = numbers[entry["SupportedPlatform"], entry.get("SupportedPlatformVariant")]
        for each in processors:
            listed = run(apple / "nm", "-gUm", "-arch", each, library)
            kinds = {name: kind for kind, name in re.findall(r"\) (.*) _(\w+)", listed)}
            assert kinds.pop("rust_eh_personality") == "weak private external"
            assert kinds == dict.fromkeys(EXPORTS, "external")
            commands = run(apple / "otool", "-l", "-arch", each, library)
            assert re.findall(r"platform (\w+)", commands) == [platform]


@pytest.mark.parametrize("target", APPLE_TARGETS)
def test_the_package_has_the_bytes_that_a_second_build_gives(package, target, tmp_path):
    """So the package is reproducible, and has the libraries that test_apple_link.py links."""
    processor, platform = APPLE_TARGETS[target]
    folder = {"ios": "ios-arm64", "ios-simulator": "ios-*-simulator", "macos": "macos-*"}[platform]
    (library,) = package.glob(f"CQuorumvault.xcframework/{folder}/libquorumvault.a")
    shipped, again = tmp_path / "shipped.a", tmp_path / "again.a"
    run(tools("apple") / "bin/lipo", library, "-thin", processor, "-output", shipped)
    run(CLIENTS / "swift/build-core.sh", target, again)
    assert shipped.read_bytes() == again.read_bytes()


def test_the_privacy_manifest_has_a_reason_for_exactly_what_the_package_uses(package, slices):
    sources = package / "Sources/Quorumvault"
    code = "".join(re.sub(r"//.*", "", each.read_text()) for each in sources.glob("*.swift"))
    names = set(re.findall(r"\w+", code))
    for library, _ in slices:
        undefined = symbols(tools("apple") / "bin/nm", "-u", "-arch", "all", library)
        names |= {each.partition("$")[0] for each in undefined}
    used = {
        f"NSPrivacyAccessedAPICategory{category}"
        for category, pattern in REQUIRED_REASONS.items()
        if any(re.fullmatch(pattern, each) for each in names)
    }
    manifest = plistlib.loads((sources / "PrivacyInfo.xcprivacy").read_bytes())
    declared = manifest["NSPrivacyAccessedAPITypes"]
    assert used == {each["NSPrivacyAccessedAPIType"] for each in declared}
    assert all(each["NSPrivacyAccessedAPITypeReasons"] for each in declared)


def test_the_manuals_sample_has_the_exception_that_the_error_asks_for():
    (sample,) = blocks("docs/apps/swift.md")["App Transport Security"]
    settings = plistlib.loads(f"<plist><dict>{sample}</dict></plist>".encode())
    (exception,) = settings["NSAppTransportSecurity"]["NSExceptionDomains"].values()
    assert exception == {"NSIncludesSubdomains": True, "NSExceptionAllowsInsecureHTTPLoads": True}


def test_the_library_for_linux_exports_only_the_header():
    run("make", "-s", "-C", CLIENTS, "build-static")
    library = ROOT / "target/clients/libquorumvault.a"
    assert symbols("nm", "-g", "--defined-only", library) == EXPORTS


def test_a_prelinked_library_and_a_second_one_each_catch_their_panics(tmp_path):
    ours, app = tmp_path / "ours.a", tmp_path / "app"
    run(CLIENTS / "ffi/prelink.sh", "linux", rust_library(tmp_path, "quorumvault_invoke"), ours)
    (tmp_path / "app.c").write_text(
        "_Bool quorumvault_invoke(void), other(void);\n"
        "void quorumvault_reply_free(void) {}\n"
        "int main(void) { return quorumvault_invoke() + other(); }\n"
    )
    run("cc", tmp_path / "app.c", ours, rust_library(tmp_path, "other"), "-o", app)
    assert subprocess.run([app], capture_output=True, check=False).returncode == 2


@pytest.mark.parametrize(
    ("product", "has_the_core"),
    [("Quorumvault", "App"), ("QuorumvaultDynamic", "libQuorumvaultDynamic.so")],
)
def test_an_app_adds_the_published_package_by_its_url(archive, tmp_path, product, has_the_core):
    repository, app = tmp_path / "quorumvault-swift", tmp_path / "App"
    run("git", "init", "--quiet", "--bare", repository)
    publish = ["make", "-s", "-C", CLIENTS, "publish-swift", f"PLATFORMS={archive.parent}"]
    publish.append(f"SWIFT_REPOSITORY={repository}")
    run(*publish)
    again = subprocess.run(publish, capture_output=True, text=True, check=False)
    assert "is already published" in again.stderr

    (app / "Sources").mkdir(parents=True)
    (app / "Sources/main.swift").write_text("import Quorumvault\nprint(try BackupKey.random())\n")
    (app / "Package.swift").write_text(f"""// swift-tools-version: 6.0
import PackageDescription

let sdk = Target.Dependency.product(name: "{product}", package: "quorumvault-swift")
let package = Package(
    name: "App",
    dependencies: [.package(url: "{repository.as_uri()}", from: "{VERSION}")],
    targets: [.executableTarget(name: "App", dependencies: [sdk])]
)
""")
    run("make", "-s", "-C", CLIENTS, "build-static")
    (tmp_path / "libquorumvault.a").symlink_to(ROOT / "target/clients/libquorumvault.a")
    swift = [tools("swift") / "bin/with-swift", "swift", "run", "--package-path", app]
    output = run(*swift, "--cache-path", tmp_path / "cache", "-Xlinker", f"-L{tmp_path}")
    assert output.splitlines()[-1] == "BackupKey(32 bytes)"
    assert list(app.glob(".build/debug/*.resources/PrivacyInfo.xcprivacy"))
    for binary in {"App", has_the_core}:
        defined = symbols("nm", "--defined-only", app / ".build/debug" / binary)
        assert (defined >= EXPORTS) == (binary == has_the_core)


def test_each_android_library_exports_only_the_core_and_fits_pages_of_16_kib(tmp_path):
    compilers = tmp_path / "toolchains/llvm/prebuilt/linux/bin"
    compilers.mkdir(parents=True)
    for name in ANDROID_LIBRARIES:  # They are empty, so their symbols stay undefined.
        (tmp_path / f"lib{name}.a").write_text("!<arch>\n")
    lld = Path(run("rustc", "--print", "target-libdir").strip()).with_name("bin") / "gcc-ld/ld.lld"
    for name in ("aarch64-linux-android29", "armv7a-linux-androideabi29", "x86_64-linux-android29"):
        script = NDK_CLANG.format(clang=clang(), target=name, lld=lld, libraries=tmp_path)
        (compilers / f"{name}-clang").write_text(script)
        (compilers / f"{name}-clang").chmod(0o755)
    android, result = CLIENTS / "kotlin/android", tmp_path / "jniLibs"
    run(android / "build-libraries.sh", result, ANDROID_NDK_HOME=str(tmp_path))
    for abi, machine in {"arm64-v8a": "AArch64", "armeabi-v7a": "ARM", "x86_64": "X86-64"}.items():
        library = result / abi / "libquorumvault.so"
        exported = symbols("nm", "-D", "--defined-only", library)
        assert exported == EXPORTS | {"Java_quorumvault_Native_invoke"}
        headers = run("readelf", "--file-header", "--segments", "--wide", library)
        assert re.search(rf"Machine:.* {machine}$", headers, re.MULTILINE)
        assert set(re.findall(r"(?m)^ +LOAD .* (\w+)$", headers)) == {"0x4000"}
