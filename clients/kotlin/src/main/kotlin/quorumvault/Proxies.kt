// Reaches a node on the routes that the system names, such as "PROXY x; DIRECT" in a PAC file.

package quorumvault

import java.net.ConnectException
import java.net.InetSocketAddress
import java.net.Proxy
import java.net.ProxySelector
import java.net.Socket
import java.net.URI
import java.net.URL

/** Long enough that a healthy proxy is not bypassed on an ordinary link. A slower one may still win. */
private const val NEXT_ROUTE_MS = 2_000L

/** Opens a TCP connection or a tunnel to the node, and sends the node nothing. */
internal fun Dialer.reach(origin: URL, port: Int): Socket = firstOf(routesTo(origin), NEXT_ROUTE_MS) { dialer, route ->
    when (route.type()) {
        Proxy.Type.HTTP -> dialer.tunnel(route.address() as InetSocketAddress, "${origin.host}:$port")
        Proxy.Type.SOCKS -> dialer.connectThrough(route, origin.host, port)
        else -> dialer.connect(origin.host, port)
    }
}

/** The system's proxies in their order. Android throws for one that is set without a port, and that is skipped. */
private fun routesTo(origin: URL): List<Proxy> {
    val direct = listOf(Proxy.NO_PROXY)
    val destination = runCatching { URI("https://${origin.authority}") }.getOrNull()
    if (origin.protocol != "https" || destination == null) return direct
    return try {
        ProxySelector.getDefault()?.select(destination).orEmpty().ifEmpty { direct }
    } catch (_: IllegalArgumentException) {
        direct
    }
}

/** Opens a tunnel through an HTTP proxy, which sees only TLS. */
private fun Dialer.tunnel(proxy: InetSocketAddress, target: String): Socket {
    val socket = connect(proxy.hostString, proxy.port)
    val head = Http(socket).apply { write("CONNECT", target, mapOf("Host" to target), null) }.readHead()
    if (head.status == 200) return socket
    val message = "the proxy ${proxy.hostString}:${proxy.port} refused with status ${head.status}"
    throw if (head.status in setOf(403, 407)) ProxyRefusal(message) else ConnectException(message)
}

/** The proxy forbids the tunnel. Its other errors mean that it is busy, or cannot reach the node. */
internal class ProxyRefusal(message: String) : ConnectException(message)
