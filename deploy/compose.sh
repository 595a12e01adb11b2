#!/bin/sh
# The commands behind `make up` and its siblings: compose.sh COMMAND [OPTION…]
python=${PYTHON:-$(command -v python3.11 || echo python3)}
"$python" -Sc 'import sys; sys.exit(sys.version_info < (3, 11))' || {
    echo "Python 3.11 or newer is needed: install it, or name it with PYTHON=/path/to/python3.11" >&2
    exit 1
}
PYTHONPATH=$(cd "$(dirname "$0")" && pwd) exec "$python" -SPm stackctl "$@"
