// URLSession cannot stop between TCP and TLS, so a request that races first opens a connection that carries nothing.

import Foundation

#if canImport(CFNetwork)
    import CFNetwork
#endif

enum Probe {
    /// Returns true as soon as a TCP connection to the node is established, and closes it.
    ///
    /// False says nothing about the node. URLSession may still reach it, through a proxy or a VPN that starts on demand.
    static func reaches(_ url: URL, within patience: Duration) async -> Bool {
        guard let host = url.host, goesDirectly(to: url) else { return false }
        let (verdicts, report) = AsyncStream<Bool>.makeStream()
        let stop = Pipe()
        defer { try? stop.fileHandleForWriting.close() }
        Thread.detachNewThread {
            let sockets = beginConnecting(to: host, port: url.port ?? 443)
            report.yield(awaitOne(of: sockets, untilEndOf: stop.fileHandleForReading))
            for socket in sockets { close(socket) }
        }
        // Nothing can interrupt the lookup of a name, so the caller does not wait for that thread.
        let timers = DispatchQueue(label: "quorumvault.probe")
        timers.asyncAfter(deadline: .now() + patience / .seconds(1)) { report.yield(false) }
        for await verdict in verdicts { return verdict }
        return false
    }

    /// A probe must not go around the system's proxy, nor around a script that may choose one.
    private static func goesDirectly(to url: URL) -> Bool {
        #if canImport(CFNetwork)
            guard let settings = CFNetworkCopySystemProxySettings()?.takeRetainedValue() else { return false }
            let proxies = CFNetworkCopyProxiesForURL(url as CFURL, settings).takeRetainedValue() as? [[String: Any]]
            let type = proxies?.first?[kCFProxyTypeKey as String] as? String
            return type == (kCFProxyTypeNone as String)
        #else
            return true  // only a pinned vault has races, so only the tests come here
        #endif
    }

    /// Returns a socket for each address of the name, because one family of addresses may lead nowhere.
    private static func beginConnecting(to host: String, port: Int) -> [Int32] {
        var hints = addrinfo()
        #if canImport(Glibc)
            hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        #else
            hints.ai_socktype = SOCK_STREAM
        #endif
        var found: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(host, String(port), &hints, &found) == 0, let first = found else { return [] }
        defer { freeaddrinfo(first) }
        return sequence(first: first.pointee) { $0.ai_next?.pointee }.compactMap { address -> Int32? in
            let opened = socket(address.ai_family, address.ai_socktype, address.ai_protocol)
            guard opened >= 0 else { return nil }
            if fcntl(opened, F_SETFL, O_NONBLOCK) == 0,
                connect(opened, address.ai_addr, address.ai_addrlen) == 0 || errno == EINPROGRESS
            {
                return opened
            }
            close(opened)
            return nil
        }
    }

    /// Blocks until one socket is connected, all have failed, or the other end of the pipe is closed.
    private static func awaitOne(of sockets: [Int32], untilEndOf pipe: FileHandle) -> Bool {
        var watched = [pollfd(fd: pipe.fileDescriptor, events: Int16(POLLIN), revents: 0)]
        watched += sockets.map { pollfd(fd: $0, events: Int16(POLLOUT), revents: 0) }
        while watched.count > 1 {
            let count = nfds_t(watched.count)
            guard poll(&watched, count, -1) > 0, watched[0].revents == 0 else { return false }
            if watched.contains(where: { $0.revents == Int16(POLLOUT) }) { return true }
            watched.removeAll { $0.revents != 0 }
        }
        return false
    }
}
