"""The conformance test passes the correct clients, and finds each mistake of a faulty one."""
