// swift-tools-version: 6.0

import PackageDescription

let package = Package(
    name: "Driver",
    platforms: [.macOS(.v13)],
    dependencies: [.package(name: "Quorumvault", path: "..")],
    targets: [
        .executableTarget(name: "Driver", dependencies: ["Quorumvault"]),
        .executableTarget(name: "Steered", dependencies: ["Quorumvault"]),
    ]
)
