// Many users call every public function at once, as Spring MVC runs them: unconfined, with an inheritable thread-local.

package tests

import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.job
import quorumvault.Authenticator
import quorumvault.BackupKey
import quorumvault.Connection
import quorumvault.Passkeys
import quorumvault.RegistrationId
import quorumvault.StateStore
import quorumvault.Status
import quorumvault.Vault
import quorumvault.VaultException
import java.io.ByteArrayOutputStream
import java.io.Closeable
import java.util.concurrent.CompletableFuture
import java.util.concurrent.ConcurrentSkipListSet
import java.util.concurrent.CyclicBarrier
import java.util.concurrent.Executors
import java.util.concurrent.TimeUnit
import kotlin.concurrent.thread
import kotlin.coroutines.Continuation
import kotlin.coroutines.resume
import kotlin.coroutines.startCoroutine
import kotlin.coroutines.suspendCoroutine
import kotlin.time.Duration.Companion.minutes

private val signedIn = InheritableThreadLocal<String>()
private val key = BackupKey(ByteArray(32) { 5 })

/** A thread of the app that belongs to none of the users. */
private val stranger = Executors.newSingleThreadScheduledExecutor().apply { execute { signedIn.set("a stranger") } }

private val STEPS: Map<String, suspend User.() -> Any?> = mapOf(
    "register" to { failing { register("a long password") } },
    "register with a weak password" to { failing { register("1", allowWeakPassword = true) } },
    "recover" to { failing { recover("password") } },
    "changePassword" to { failing { changePassword("password", "another") } },
    "changePassword to a weak one" to { failing { changePassword("old", "1", allowWeakPassword = true) } },
    "status" to { failing { status() } },
    "delete" to { failing { delete() } },
    "delete finally" to { failing { delete(final = true) } },
    "delete one registration" to { failing { delete(RegistrationId("A".repeat(43)), final = true) } },
    "resumeRegistration" to { vault.resumeRegistration() },
    "abandonRegistration" to { vault.abandonRegistration() },
    "removeState" to { vault.removeState() },
    "makePasswordCheck" to { reminder = key.makePasswordCheck("password") },
    "checkPassword" to { key.checkPassword("password", reminder) },
    "fromDigits" to { BackupKey.fromDigits(key.toDigits()) },
    "encrypt" to { sealed = upload().also { key.encrypt("Hello".byteInputStream(), it) }.toByteArray() },
    "decrypt" to { key.decrypt(sealed.inputStream(), upload()) },
    "addBesidePassword" to { passkeys.addBesidePassword(key, ActiveVault) },
    "addBesideDigits" to { blob = passkeys.addBesideDigits(key, key.toDigits()).blob },
    "recover with a passkey" to { passkeys.recover(blob) },
)

internal fun users() {
    test("the steps of a user are all public functions that suspend") {
        val types = listOf(Vault::class, BackupKey::class, BackupKey.Companion::class, Passkeys::class)
        val functions = types.flatMap { it.java.methods.toList() }
            .filter { !it.isSynthetic && it.parameterTypes.lastOrNull() == Continuation::class.java }
        same(functions.map { it.name }.sorted(), STEPS.keys.map { it.substringBefore(' ') }.sorted())
    }
    test("every function returns as its own user while others keep the cores busy, also if a stranger cancels it") {
        serveAtOnce(CORES + 4) {
            for (name in STEPS.keys) {
                perform(name)
                perform("fromDigits")
                performCancelled(name)
            }
        }
    }
}

/** It needs a phone's heap, or else no stream would wait. */
internal fun waitingUsers() = test("more users than there are places for streams and searches stay themselves") {
    serveAtOnce(150) {
        listOf("fromDigits", "encrypt", "decrypt").forEach { perform(it) }
        performCancelled("decrypt")
    }
}

private fun serveAtOnce(count: Int, request: suspend User.() -> Unit) = Server(listOf(DESCRIPTION)).use { node ->
    val connection = Connection("${connectionFile(node.url)}", platformTrust = true)
    val mixUps = ConcurrentSkipListSet<String>()
    val start = CyclicBarrier(count)
    val ends = List(count) { CompletableFuture<Result<Unit>>() }
    ends.forEachIndexed { number, end ->
        thread(isDaemon = true) {
            signedIn.set("user $number")
            val user = User(connection, mixUps)
            start.await()
            request.startCoroutine(user, Continuation(Dispatchers.Unconfined, end::complete))
        }
    }
    ends.forEach { it.get(10, TimeUnit.MINUTES).getOrThrow() }
    same(emptySet<String>(), mixUps)
}

/** Checks who is signed in after each step, and wherever the package calls the app. */
private class User(connection: Connection, private val mixUps: MutableSet<String>) :
    StateStore,
    Authenticator {
    private val name = signedIn.get()
    val passkeys = Passkeys(this)
    val vault = Vault(connection, this, 10.minutes) {
        waitForStranger("the token function")
        verify("the resumed token function")
        error("there is no token")
    }
    lateinit var reminder: ByteArray
    lateinit var sealed: ByteArray
    lateinit var blob: ByteArray

    suspend fun perform(step: String) {
        STEPS.getValue(step)(this)
        verify("after $step")
    }

    suspend fun performCancelled(step: String) {
        try {
            coroutineScope {
                stranger.execute { thread { coroutineContext.job.cancel() } }
                perform(step)
            }
        } catch (_: CancellationException) {
            verify("after cancelling $step")
        }
    }

    /** The call lacks a token, or further data centers. */
    suspend fun failing(call: suspend Vault.() -> Any) {
        val error = fails<Exception> { vault.call() }
        if (error !is VaultException.TokenFailed && error !is VaultException.Refused) throw error
    }

    /** It is slow, so that streams have to wait for each other. */
    fun upload(): ByteArrayOutputStream = object : ByteArrayOutputStream() {
        override fun flush() {
            verify("the stream")
            stranger.schedule({}, 200, TimeUnit.MILLISECONDS).get()
        }
    }

    override fun lock() = Closeable { verify("unlock") }.also { verify("lock") }

    override fun load() = null.also { verify("load") }

    override fun save(state: ByteArray) = verify("save")

    override suspend fun create(salt: ByteArray) = SoftAuthenticator().create(salt).also { waitForStranger("create") }

    override suspend fun logIn(credentialId: ByteArray, salt: ByteArray) =
        SoftAuthenticator().logIn(credentialId, salt).also { waitForStranger("logIn") }

    private suspend fun waitForStranger(place: String) {
        verify(place)
        suspendCoroutine { stranger.schedule({ thread { it.resume(Unit) } }, 5, TimeUnit.MILLISECONDS) }
    }

    /** It signs the right user in again, so that the later steps are not blamed too. */
    private fun verify(place: String) {
        if (signedIn.get() != name) mixUps.add(place)
        signedIn.set(name)
    }
}

private object ActiveVault : Vault() {
    override suspend fun status() = Status(Status.State.ACTIVE)
}
