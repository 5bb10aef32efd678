"""Logs in to the MongoDB port in the first argument as a person does, and prints a document.

All that it knows about the provider comes from the server. It prints the URL at which the login is confirmed.
"""

import sys
import time

from httpx2 import Client
from pymongo import MongoClient
from pymongo.auth_oidc import OIDCCallback, OIDCCallbackContext, OIDCCallbackResult


class DeviceFlow(OIDCCallback):
    def fetch(self, context: OIDCCallbackContext) -> OIDCCallbackResult:
        provider = context.idp_info
        http = Client(trust_env=False, timeout=30)
        endpoints = http.get(f"{provider.issuer}/.well-known/openid-configuration").json()
        request = {"client_id": provider.clientId, "scope": " ".join(["openid", *provider.requestScopes])}
        device = http.post(endpoints["device_authorization_endpoint"], data=request).json()
        print(f'open "{device["verification_uri_complete"]}"', file=sys.stderr, flush=True)
        request |= {"grant_type": "urn:ietf:params:oauth:grant-type:device_code", "device_code": device["device_code"]}
        for _ in range(240):
            tokens = http.post(endpoints["token_endpoint"], data=request).json()
            if "access_token" in tokens:
                return OIDCCallbackResult(access_token=tokens["access_token"])
            time.sleep(0.25)
        raise TimeoutError(tokens)


properties = {"OIDC_HUMAN_CALLBACK": DeviceFlow()}
with MongoClient(sys.argv[1], authMechanism="MONGODB-OIDC", authMechanismProperties=properties) as client:
    print(client.idb.orders.find_one())
