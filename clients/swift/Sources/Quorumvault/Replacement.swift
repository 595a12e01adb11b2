import Foundation

/// A private temporary file that replaces another one atomically and durably.
struct Replacement: Sendable {
    let temporary: URL
    private let destination: URL
    private let file: FileHandle

    init(of destination: URL, suffix: String) throws {
        let temporary = Self.temporary(for: destination, suffix: suffix)
        unlink(temporary.path)
        let descriptor = open(temporary.path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw StoreError(cannot: "write", destination) }
        self.temporary = temporary
        self.destination = destination
        file = FileHandle(fileDescriptor: descriptor, closeOnDealloc: true)
    }

    static func temporary(for destination: URL, suffix: String) -> URL {
        destination.deletingLastPathComponent().appendingPathComponent(".\(destination.lastPathComponent).\(suffix)")
    }

    /// Removes the temporary file, unless it was committed.
    func cleanUp() { unlink(temporary.path) }

    func write(_ data: Data) throws { try file.write(contentsOf: data) }

    func commit() throws {
        guard flush(file.fileDescriptor), rename(temporary.path, destination.path) == 0 else {
            throw StoreError(cannot: "write", destination)
        }
        try syncFolder(destination.deletingLastPathComponent())
    }
}

func syncFolder(_ folder: URL) throws {
    let descriptor = open(folder.path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { throw StoreError(cannot: "open", folder) }
    defer { close(descriptor) }
    guard flush(descriptor) else { throw StoreError(cannot: "sync", folder) }
}

private func flush(_ descriptor: Int32) -> Bool {
    #if canImport(Darwin)
        // Here fsync leaves the data in the drive's cache. Some file systems have nothing better.
        if fcntl(descriptor, F_FULLFSYNC) == 0 { return true }
        guard [ENOTSUP, ENOTTY, EINVAL].contains(errno) else { return false }
    #endif
    return fsync(descriptor) == 0
}
