class BotoCoreError(Exception): ...

class ClientError(Exception):
    operation_name: str
