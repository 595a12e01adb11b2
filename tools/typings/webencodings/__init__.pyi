class Encoding:
    name: str

def decode(data: bytes, fallback_encoding: str, /) -> tuple[str, Encoding]: ...
