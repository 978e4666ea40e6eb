"""A mail server that prints each message as a line of JSON. Arguments: port, certificate, key, "tls", "starttls" or "plain", user, password."""

import email
import json
import logging
import ssl
import sys
import threading

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult, LoginPassword

port, certificate, key, mode, user, password = sys.argv[1:]
# aiosmtpd warns about logins without STARTTLS, even if the whole connection is encrypted.
logging.disable()


class Printing:
    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("refused@"):
            return "550 5.1.1 no such mailbox"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        if any(address.startswith("unknown@") for address in envelope.rcpt_tos):
            return "550 5.1.1 no such user"
        message = email.message_from_bytes(envelope.content)
        subject = str(email.header.make_header(email.header.decode_header(message["subject"])))
        text = message.get_payload(decode=True).decode()
        received = {"from": envelope.mail_from, "to": envelope.rcpt_tos, "subject": subject, "text": text.replace("\r\n", "\n"), "tls": mode == "tls" or session.ssl is not None}
        print(json.dumps(received), flush=True)
        return "250 OK"


def authenticate(server, session, envelope, mechanism, data):
    is_right = isinstance(data, LoginPassword) and (data.login.decode(), data.password.decode()) == (user, password)
    # Otherwise, a wrong password would get no response.
    return AuthResult(success=is_right, handled=is_right)


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(certificate, key)
tls = {"tls": {"ssl_context": context}, "starttls": {"tls_context": context}, "plain": {}}[mode]
login = {"authenticator": authenticate, "auth_required": True, "auth_require_tls": mode == "starttls"}
Controller(Printing(), hostname="127.0.0.1", port=int(port), **tls, **login).start()
print("{}", flush=True)
threading.Event().wait()
