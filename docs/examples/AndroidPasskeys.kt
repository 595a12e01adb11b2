// An Authenticator for docs/apps/kotlin.md, A passkey. It has never been run.
// It needs androidx.credentials:credentials and credentials-play-services-auth.
// The domain rpId must list the app in its /.well-known/assetlinks.json.

class AndroidPasskeys(val activity: Activity, val rpId: String, val label: String) : Authenticator {
    private val manager = CredentialManager.create(activity)

    override suspend fun create(salt: ByteArray): Authenticator.Answer {
        val name = JSONObject.quote(label)
        val request = CreatePublicKeyCredentialRequest("""{
            "rp": {"id": "$rpId", "name": "$rpId"}, "user": {"id": "${random()}", "name": $name, "displayName": $name},
            "pubKeyCredParams": [{"type": "public-key", "alg": -7}],
            "authenticatorSelection": {"residentKey": "required", "userVerification": "required"}, ${common(salt)}}""")
        val response = manager.createCredential(activity, request) as CreatePublicKeyCredentialResponse
        return answer(JSONObject(response.registrationResponseJson))
    }

    override suspend fun logIn(credentialId: ByteArray, salt: ByteArray): Authenticator.Answer {
        val option = GetPublicKeyCredentialOption("""{
            "rpId": "$rpId", "allowCredentials": [{"type": "public-key", "id": "${encode(credentialId)}"}],
            "userVerification": "required", ${common(salt)}}""")
        val credential = manager.getCredential(activity, GetCredentialRequest(listOf(option))).credential
        return answer(JSONObject((credential as PublicKeyCredential).authenticationResponseJson))
    }

    private fun common(salt: ByteArray) =
        """"challenge": "${random()}", "extensions": {"prf": {"eval": {"first": "${encode(salt)}"}}}"""

    private fun answer(json: JSONObject) = Authenticator.Answer(
        credentialId = decode(json.getString("rawId")),
        prfOutput = json.optJSONObject("clientExtensionResults")?.optJSONObject("prf")?.optJSONObject("results")
            ?.optString("first")?.let(::decode),
        authenticatorData = decode(json.getJSONObject("response").optString("authenticatorData")),
    )

    private fun random() = encode(ByteArray(32).also(SecureRandom()::nextBytes))
    private fun encode(bytes: ByteArray) = java.util.Base64.getUrlEncoder().withoutPadding().encodeToString(bytes)
    private fun decode(text: String) = java.util.Base64.getUrlDecoder().decode(text)
}
