// An Authenticator for docs/apps/swift.md, A passkey. It has never been run.
// Pass it SwiftUI's @Environment(\.authorizationController).
// The app needs the associated domain "webcredentials:" with your rpID.

import AuthenticationServices
import SwiftUI

@available(iOS 18.4, macOS 15.4, *)
@MainActor struct ApplePasskeys: Authenticator {
    let controller: AuthorizationController
    let rpID: String
    let label: String

    func create(salt: Data) async throws -> PasskeyAnswer {
        let request = provider.createCredentialRegistrationRequest(challenge: random(), name: label, userID: random())
        request.userVerificationPreference = .required
        request.prf = .inputValues(.init(saltInput1: salt))
        guard case .passkeyRegistration(let made) = try await controller.performRequest(request) else {
            throw ASAuthorizationError(.invalidResponse)
        }
        return PasskeyAnswer(credentialID: made.credentialID, prfOutput: made.prf?.first)
    }

    func logIn(credentialID: Data, salt: Data) async throws -> PasskeyAnswer {
        let request = provider.createCredentialAssertionRequest(challenge: random())
        request.allowedCredentials = [.init(credentialID: credentialID)]
        request.userVerificationPreference = .required
        request.prf = .inputValues(.init(saltInput1: salt))
        guard case .passkeyAssertion(let used) = try await controller.performRequest(request) else {
            throw ASAuthorizationError(.invalidResponse)
        }
        return PasskeyAnswer(
            credentialID: used.credentialID, prfOutput: used.prf?.first, authenticatorData: used.rawAuthenticatorData)
    }

    private var provider: ASAuthorizationPlatformPublicKeyCredentialProvider { .init(relyingPartyIdentifier: rpID) }
    private func random() -> Data { Data((0..<32).map { _ in UInt8.random(in: 0...255) }) }
}
