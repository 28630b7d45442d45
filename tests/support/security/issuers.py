"""An issuer of JWTs for tests, which has keys and signs tokens, but runs no server."""

import time
from functools import cache

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from anchor.security.issuers import Issuer
from anchor.security.jwts import usable_keys
from anchor.security.users import ISSUER, encode_issuer


@cache  # An RSA key takes up to a second.
def private_key(algorithm, _key_id):
    if algorithm == "EdDSA":
        return ed25519.Ed25519PrivateKey.generate()
    if algorithm == "ES256":
        return ec.generate_private_key(ec.SECP256R1())
    return rsa.generate_private_key(65537, 2048)


class FakeIssuer:
    """Signs with one key. Issuers with the same ``key_id`` and ``algorithm`` have the same key."""

    def __init__(self, name="corp", url="https://id.example.com", key_id="k1", algorithm="ES256"):
        self.name, self.url, self.key_id, self.algorithm = name, url, key_id, algorithm
        self.private_key = private_key(algorithm, key_id)

    @property
    def signing_key(self):
        return jwt.Key.load(self.private_key, self.algorithm)

    @property
    def key_set(self):
        public = self.private_key.public_key()
        key = jwt.get_algorithm_by_name(self.algorithm).to_jwk(public, as_dict=True)
        return {"keys": [{**key, "kid": self.key_id, "alg": self.algorithm, "use": "sig"}]}

    def record(self, name_claim="sub", audiences=("anchor",), groups_claim="groups"):
        """Return the name and the content of the access record that pins this issuer's key."""
        keys = usable_keys(self.key_set)
        issuer = Issuer(
            self.name, self.url, [*audiences], name_claim, groups_claim, pinned_keys=keys
        )
        return ISSUER + self.name.encode(), encode_issuer(issuer)

    def token(self, header=None, *, ttl=600, **claims):
        """Return a token for the subject ``ann``. A claim or a header that is None is omitted."""
        now = int(time.time())
        usual = {"iss": self.url, "aud": "anchor", "sub": "ann", "iat": now, "exp": now + ttl}
        claims, header = (
            {name: value for name, value in each.items() if value is not None}
            for each in ({**usual, **claims}, {"kid": self.key_id, **(header or {})})
        )
        return jwt.encode(claims, self.signing_key, headers=header)
