"""session.py DATABASE: runs each line of the input as a query, and prints one line: its result, or ERROR and the reason."""
import sys

from chdb.session import Session

session = Session(sys.argv[1])
for query in sys.stdin:
    try:
        result = str(session.query(query.strip()))
    except Exception as error:
        result = "ERROR %s" % error
    print(result.replace('"', "").replace("\n", " ").strip(), flush=True)
