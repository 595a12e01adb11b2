// The boundary of the Rust core; clients/ffi/README.md lists its requests.

internal import CQuorumvault
import Foundation

/// The fields of a message to the core. Those that are nil are left out.
typealias Fields = [String: (any Encodable & Sendable)?]

/// A JSON object for the core.
struct Message: Encodable, Sendable, ExpressibleByDictionaryLiteral {
    var fields: Fields

    init(dictionaryLiteral fields: (String, (any Encodable & Sendable)?)...) {
        self.fields = Fields(uniqueKeysWithValues: fields)
    }

    func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: Name.self)
        for case (let name, let value?) in fields {
            try container.encode(value, forKey: Name(stringValue: name))
        }
    }

    private struct Name: CodingKey {
        let stringValue: String
        var intValue: Int? { nil }
        init(stringValue: String) { self.stringValue = stringValue }
        init?(intValue: Int) { nil }
    }
}

/// A value of the core that is only handed back to it.
struct Opaque: Codable, Sendable {
    private let value: (any Encodable & Sendable)?

    init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        let types: [any (Codable & Sendable).Type] = [
            Bool.self, Int64.self, String.self, [Opaque].self, [String: Opaque].self,
        ]
        value = types.lazy.compactMap { try? container.decode($0) }.first
    }

    func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        if let value { try container.encode(value) } else { try container.encodeNil() }
    }
}

struct Reply {
    let json: Data
    let data: Data

    /// Decodes the value of a request that succeeded.
    func value<Value: Decodable>(_: Value.Type = Value.self) throws -> Value {
        try decode(Success<Value>.self).ok
    }

    fileprivate func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
        let decoder = JSONDecoder()
        decoder.keyDecodingStrategy = .convertFromSnakeCase
        decoder.dataDecodingStrategy = .custom { try Data(base64URL: String(from: $0)) }
        return try decoder.decode(type, from: json)
    }

    private struct Success<Value: Decodable>: Decodable { let ok: Value }
    fileprivate struct Failure: Decodable { let error: CoreError? }
}

/// The release of this package. It runs only with the core of the same release.
private let version = "0.11.0"
private let isCoreOfSameRelease = (try? invoke(["op": "version"], data: Data()).value(String.self)) == version

/// Performs a request, and throws its error.
@discardableResult
func core(_ request: Message, data: Data = Data()) throws -> Reply {
    guard isCoreOfSameRelease else {
        throw VaultError(.internal, "the core is not that of release \(version); link the library of this package")
    }
    return try invoke(request, data: data)
}

private func invoke(_ request: Message, data: Data) throws -> Reply {
    let json = [UInt8](try JSONEncoder().encode(request))
    let raw: UnsafeMutablePointer<quorumvault_reply> = data.withUnsafeBytes { bytes in
        quorumvault_invoke(json, json.count, bytes.bindMemory(to: UInt8.self).baseAddress, bytes.count)
    }
    defer { quorumvault_reply_free(raw) }
    let reply = Reply(
        json: Data(bytes: raw.pointee.json, count: raw.pointee.json_length),
        data: Data(bytes: raw.pointee.data, count: raw.pointee.data_length))
    guard let error = try reply.decode(Reply.Failure.self).error else { return reply }
    if let failure = PasskeyError(error) { throw failure }
    throw VaultError(error)
}

/// A call, or the encryption of a file, which the core keeps until this object is released.
final class Handle: Decodable, Sendable {
    let handle: Int64

    deinit { _ = try? core(["op": "close", "handle": handle]) }
}

extension Data {
    var base64URL: String {
        base64EncodedString().replacing("+", with: "-").replacing("/", with: "_").replacing("=", with: "")
    }

    init(base64URL text: String) throws {
        let padding = String(repeating: "=", count: (4 - text.count % 4) % 4)
        guard let data = Data(base64Encoded: text.replacing("-", with: "+").replacing("_", with: "/") + padding) else {
            throw VaultError(.internal, "the core has sent invalid base64url")
        }
        self = data
    }
}
