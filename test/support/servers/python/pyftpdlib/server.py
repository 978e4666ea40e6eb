"""An FTPS server for one user. Its argument is a JSON object: see startPyftpdlib() in ftps-servers.ts."""

import json
import sys

from OpenSSL import SSL
from pyftpdlib.authorizers import DummyAuthorizer
from pyftpdlib.handlers import TLS_DTPHandler, TLS_FTPHandler
from pyftpdlib.servers import FTPServer

settings = json.loads(sys.argv[1])


class Impostor(TLS_DTPHandler):
    """Takes data connections with another certificate."""

    def secure_connection(self, _):
        context = SSL.Context(SSL.TLS_SERVER_METHOD)
        context.use_certificate_file(settings["impostor"]["certFile"])
        context.use_privatekey_file(settings["impostor"]["keyFile"])
        super().secure_connection(context)


class Handler(TLS_FTPHandler):
    authorizer = DummyAuthorizer()
    auth_failed_timeout = 0
    certfile = settings["certFile"]
    keyfile = settings["keyFile"]
    dtp_handler = Impostor if "impostor" in settings else TLS_DTPHandler
    passive_ports = settings.get("passivePorts")
    proto_cmds = {
        name: command
        for name, command in TLS_FTPHandler.proto_cmds.items()
        if name not in settings["unknownCommands"]
    }
    tls_control_required = True
    tls_data_required = True


Handler.authorizer.add_user(settings["user"], settings["password"], settings["files"], perm=settings["permissions"])
FTPServer(("127.0.0.1", settings["port"]), Handler).serve_forever()
