package android.security.keystore

import java.security.InvalidKeyException

/** Stands in for Android's class, which the package recognizes by its name. */
internal class KeyPermanentlyInvalidatedException : InvalidKeyException()
