package quorumvault

import java.io.Closeable
import java.io.EOFException
import javax.crypto.Cipher
import javax.crypto.SecretKey
import javax.crypto.spec.GCMParameterSpec

/**
 * Encrypts the state with AES-GCM before [store] keeps it.
 *
 * The state counts as damaged if it does not decrypt, or if Android has invalidated the key for ever. Any other
 * exception, such as that of a locked Keystore, makes it only inaccessible. [Vault.removeState] needs no key if it is
 * forced and [store] is a [RemovableStore].
 *
 * @param key returns the AES key, for example from the Android Keystore. It is called on a background thread.
 */
public class EncryptedStore(internal val store: StateStore, private val key: () -> SecretKey) : StateStore {
    override fun lock(): Closeable? = store.lock()

    override fun load(): ByteArray? = store.load()?.let { sealed ->
        if (sealed.size < NONCE_BYTES + TAG_BITS / 8) throw StateStoreException.Damaged(EOFException())
        val cipher = Cipher.getInstance(CIPHER)
        cipher.init(Cipher.DECRYPT_MODE, key(), GCMParameterSpec(TAG_BITS, sealed, 0, NONCE_BYTES))
        cipher.doFinal(sealed, NONCE_BYTES, sealed.size - NONCE_BYTES)
    }

    override fun save(state: ByteArray) {
        // The cipher draws the nonce, because the Keystore refuses one of the caller's.
        val cipher = Cipher.getInstance(CIPHER).apply { init(Cipher.ENCRYPT_MODE, key()) }
        check(cipher.iv.size == NONCE_BYTES)
        store.save(cipher.iv + cipher.doFinal(state))
    }

    private companion object {
        const val CIPHER = "AES/GCM/NoPadding"
        const val NONCE_BYTES = 12
        const val TAG_BITS = 128
    }
}
