class Encoding:
    name: str

def decode(input: bytes, fallback_encoding: str, errors: str = ...) -> tuple[str, Encoding]: ...
