// Opens a TCP connection as in RFC 8305: an address that leads nowhere costs little time, and a slow one is not given up.

package quorumvault

import java.io.Closeable
import java.net.ConnectException
import java.net.InetSocketAddress
import java.net.Socket
import java.util.concurrent.LinkedBlockingQueue
import java.util.concurrent.TimeUnit

private const val NEXT_ADDRESS_MS = 250L

/** Owns the sockets of one connection. */
internal class Dialer : Closeable {
    private val sockets = mutableListOf<Socket>()
    private var isClosed = false

    /** Blocks until one address has connected, all have failed, or another thread calls [close]. */
    fun connect(addresses: List<InetSocketAddress>): Socket {
        val ended = LinkedBlockingQueue<Result<Socket>>()
        val untried = addresses.iterator()
        var failures = 0
        while (true) {
            if (untried.hasNext()) begin(untried.next(), ended::put)
            val result = if (untried.hasNext()) ended.poll(NEXT_ADDRESS_MS, TimeUnit.MILLISECONDS) else ended.take()
            if (result != null && (result.isSuccess || ++failures == addresses.size)) {
                return result.getOrThrow().also(::closeAllBut)
            }
        }
    }

    @Synchronized
    override fun close() {
        isClosed = true
        closeAllBut(null)
    }

    @Synchronized
    private fun begin(address: InetSocketAddress, report: (Result<Socket>) -> Unit) {
        if (isClosed) throw ConnectException("the request was cancelled")
        val socket = Socket().also(sockets::add)
        socket.tcpNoDelay = true
        daemon { report(runCatching { socket.also { it.connect(address) } }) }.start()
    }

    @Synchronized
    private fun closeAllBut(kept: Socket?) = sockets.filter { it !== kept }.forEach { runCatching(it::close) }
}
