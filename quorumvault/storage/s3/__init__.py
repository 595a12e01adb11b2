"""S3 and compatible servers as the storage, through botocore.

`store` has the operations on objects, `api` makes single requests, `transport` adapts botocore's
connections to slow links, and `settings` reads the storage's options.
"""
