// Races and cancellation, against sockets on loopback.

#if canImport(Glibc)
    import Foundation
    import XCTest

    @testable import Quorumvault

    final class TransportTests: XCTestCase {
        func testTheFirstNodeOfARaceGetsTheRequestAndALaterOneNoByte() async throws {
            let (transport, near, far) = (Transport(), Listener(), Listener())
            async let won = transport.end(of: request(to: near, race: 1))
            XCTAssertEqual(near.accept().readDataToEndOfFile(), Data())
            try answer(near.accept())
            let ends = try await [won, transport.end(of: request(to: far, race: 1))]
            XCTAssertEqual(ends, ["answer", "outrun"])
            XCTAssertEqual(far.accept().readDataToEndOfFile(), Data())
            XCTAssertFalse(far.hasVisitor(withinMs: 0))
        }

        func testANodeThatRefusesTakesNoPlaceAndEachRaceHasItsOwn() async throws {
            let transport = Transport()
            let refused = try await transport.end(of: request(to: Listener(backlog: nil), race: 1))
            XCTAssertEqual(refused, "not-connected")
            for race: Int64 in [1, 2] {
                let node = Listener()
                async let end = transport.end(of: request(to: node, race: race))
                _ = node.accept()
                try answer(node.accept())
                let found = try await end
                XCTAssertEqual(found, "answer")
            }
        }

        func testAProbeGivesUpOnASilentNode() async throws {
            let silent = Listener(backlog: 0)
            let first = await Probe.reaches(silent.url, within: .seconds(30))  // fills the backlog
            let second = await Probe.reaches(silent.url, within: .milliseconds(50))
            XCTAssertEqual([first, second], [true, false])
        }

        func testACancelledRequestClosesItsConnectionBeforeTheCallEnds() async throws {
            let (transport, node) = (Transport(), Listener())
            let sending = Task { try await transport.end(of: request(to: node, race: nil)) }
            let connection = node.accept()
            XCTAssertFalse(connection.availableData.isEmpty)
            sending.cancel()
            XCTAssertTrue(isReadable(connection.fileDescriptor, withinMs: 5000))
            XCTAssertEqual(connection.availableData, Data())
        }

        // URLSession forgets a task on another thread just after it has reported the task's end.
        func testALinkCanBeClosedAsSoonAsItsRequestEndsAndIsThenReleased() async throws {
            let node = Listener(backlog: nil)
            try await withThrowingTaskGroup(of: Void.self) { group in
                for timeoutMs in [0, 0.1, 0.3, 1, 30_000] {
                    group.addTask {
                        var refused = try request(to: node, race: nil)
                        refused.timeoutMs = timeoutMs
                        weak var last: Link?
                        for _ in 0..<10_000 {
                            let link = Link(authorities: nil)
                            _ = await link.send(refused, to: node.url)
                            link.close()
                            last = link
                        }
                        let deadline = ContinuousClock.now + .seconds(30)
                        while last != nil && .now < deadline { await Task.yield() }
                        XCTAssertNil(last)
                    }
                }
                try await group.waitForAll()
            }
        }

        // Truncated headers and a challenge without parameters are left out, because they crash Foundation on Linux.
        func testAnOddAnswerEndsOnlyItsRequest() async throws {
            let (ok, moved) = ("HTTP/1.1 200 OK\r\n", "HTTP/1.1 307 Moved\r\n")
            let empty = "Content-Length: 0\r\n\r\n"
            let ends = [
                ("", "network"),
                ("SSH-2.0\r\n", "network"),
                ("\(ok)Content-Length: 5\r\n\r\n", "network"),
                ("\(ok)Transfer-Encoding: chunked\r\n\r\nzz\r\n", "network"),
                ("\(ok)\r\nlong", "too-large"),
                ("HTTP/1.1 100 Continue\r\n\r\n\(ok)\(empty)", "answer"),
                ("HTTP/1.1 401 No\r\nWWW-Authenticate: Bearer realm=\"quorumvault\"\r\n\(empty)", "answer"),
                ("\(moved)Location: /other\r\n\(empty)", "answer"),
                ("\(moved)\(empty)", "answer"),
            ]
            for (text, expected) in ends {
                let node = Listener()
                async let end = Transport().end(of: request(to: node, race: nil))
                let connection = node.accept()
                XCTAssertFalse(connection.availableData.isEmpty)
                try connection.write(contentsOf: Data(text.utf8))
                try connection.close()
                let found = try await end
                XCTAssertEqual(found, expected, text.debugDescription)
            }
        }

        func testTheTokenFunctionAndTheStoreHaveTheTaskLocalsOfTheirCaller() async throws {
            let (node, app) = (Listener(), App())
            let file = #"{"cluster_id": "\#(cluster)", "endpoints": [{"url": "\#(node.url)", "node": 1, "seat": 1}]}"#
            let vault = Vault(connection: try Connection(text: file, platformTrust: true), store: app) { _ in
                app.note("token")
                throw URLError(.userAuthenticationRequired)
            }
            for name in ["alice", "bob"] {
                try await App.$user.withValue(name) {
                    try await vault.removeState()
                    let call = Task { try await vault.status() }
                    try describeVault(node.accept())
                    _ = await call.result
                }
                let expected = ["lock", "load", "save", "token", "unlock"].map { "\($0) \(name)" }
                XCTAssertEqual(app.takeNotes(), Set(expected))
            }
        }

        private func describeVault(_ connection: FileHandle) throws {
            let head = String(decoding: connection.availableData, as: UTF8.self).components(separatedBy: "\r\n")
            let id = try XCTUnwrap(head.first { $0.lowercased().hasPrefix("x-request-id") })
            let body = """
                {"cluster_id": "\(cluster)", "name": "test", "limit": 10, "node": 1,
                 "opaque_public_key": "nGNQHrQfZQV83ry_amzCsHySG1bTiuJbHLelyrO1eVg",
                 "suite": "OPAQUE-3DH-ristretto255-SHA512", "ksf": "argon2id-v19-t3-m65536-p4",
                 "nodes": [{"id": 1, "seat": 1, "dc": "a"}]}
                """
            let text = "HTTP/1.1 200 OK\r\n\(id)\r\nContent-Length: \(body.utf8.count)\r\n\r\n\(body)"
            try connection.write(contentsOf: Data(text.utf8))
        }

        private func answer(_ connection: FileHandle) throws {
            XCTAssertTrue(connection.availableData.starts(with: Data("GET / ".utf8)))
            try connection.write(contentsOf: Data("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n".utf8))
        }
    }

    private let cluster = "00112233-4455-6677-8899-aabbccddeeff"

    /// A server that notes which user its store and its token function see.
    private final class App: StateStore, @unchecked Sendable {
        @TaskLocal static var user = "nobody"
        private let lock = NSLock()
        private var notes: Set<String> = []

        func tryLock() -> Unlock? {
            note("lock")
            return { self.note("unlock") }
        }

        func load() -> Data? {
            note("load")
            return nil
        }

        func save(_ state: Data) { note("save") }

        func note(_ step: String) { lock.withLock { _ = notes.insert("\(step) \(Self.user)") } }

        func takeNotes() -> Set<String> {
            lock.withLock {
                defer { notes = [] }
                return notes
            }
        }
    }

    private func request(to node: Listener, race: Int64?) throws -> Request {
        Request(
            vault: "current", method: "GET", url: node.url.absoluteString, headers: [:], body: nil, timeoutMs: 30_000,
            connectTimeoutMs: 30_000, maxAnswerBytes: 0,
            peer: try JSONDecoder().decode(Opaque.self, from: Data("{}".utf8)),
            race: race.map { Request.Race(id: $0, places: 1) })
    }

    private func isReadable(_ descriptor: Int32, withinMs: Int32) -> Bool {
        var watched = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
        return poll(&watched, 1, withinMs) == 1
    }

    extension Transport {
        /// Returns "answer", or why there was none.
        fileprivate func end(of request: Request) async -> String? {
            let fields = await send(request, authorities: nil).fields
            return (fields["cause"] ?? fields["type"]) as? String
        }
    }

    /// A port on loopback. Without a backlog it refuses connections.
    private final class Listener: Sendable {
        let url: URL
        private let descriptor: Int32

        init(backlog: Int32? = 8) {
            let opened = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
            var address = sockaddr_in()
            address.sin_family = sa_family_t(AF_INET)
            address.sin_addr.s_addr = inet_addr("127.0.0.1")
            var size = socklen_t(MemoryLayout<sockaddr_in>.size)
            withUnsafeMutablePointer(to: &address) {
                $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                    precondition(bind(opened, $0, size) == 0 && getsockname(opened, $0, &size) == 0)
                }
            }
            if let backlog { listen(opened, backlog) }
            descriptor = opened
            url = URL(string: "http://127.0.0.1:\(UInt16(bigEndian: address.sin_port))/")!
        }

        deinit { close(descriptor) }

        func hasVisitor(withinMs: Int32) -> Bool { isReadable(descriptor, withinMs: withinMs) }

        func accept() -> FileHandle {
            precondition(hasVisitor(withinMs: 30_000), "no connection came")
            return FileHandle(fileDescriptor: Glibc.accept(descriptor, nil, nil), closeOnDealloc: true)
        }
    }
#endif
