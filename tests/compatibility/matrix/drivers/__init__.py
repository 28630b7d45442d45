"""One small program for each gRPC library. It makes the unary calls that standard input names.

``connect HOST:PORT``         replaces the connection with a new one
``start ID,PATH,REQUEST ...`` starts these calls at once; each request is a message in base64
``cancel ID ...``             cancels those of these calls that have not ended

When a call ends, the driver prints ``ID CODE RESULT``. ``CODE`` is gRPC's status code, and
``RESULT`` is the response or the error's text, in base64. Drivers keep their library's defaults.
"""
