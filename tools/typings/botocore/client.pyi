from typing import Any

class BaseClient:
    meta: Any
    _endpoint: Any
    def close(self) -> None: ...
