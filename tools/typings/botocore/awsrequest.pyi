from typing import Any

from urllib3 import HTTPConnectionPool, HTTPSConnectionPool
from urllib3.connection import HTTPConnection, HTTPSConnection

class AWSHTTPConnection(HTTPConnection):
    sock: Any

class AWSHTTPSConnection(HTTPSConnection):
    ssl_context: Any

class AWSHTTPConnectionPool(HTTPConnectionPool): ...
class AWSHTTPSConnectionPool(HTTPSConnectionPool): ...
