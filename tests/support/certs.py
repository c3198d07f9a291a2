"""Generates a test CA and leaf certificates at run time."""

import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

DAY = datetime.timedelta(days=1)


def _name(text):
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _write(directory, name, key, cert):
    path = Path(directory) / f"{name}.key"
    path.touch(mode=0o600)
    path.write_bytes(key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption()))
    (Path(directory) / f"{name}.crt").write_bytes(
        cert.public_bytes(serialization.Encoding.PEM))


def _build(subject, issuer, key, issuer_key, not_before, not_after):
    """Since Python 3.13, the default TLS context requires the key identifiers."""
    return (x509.CertificateBuilder().subject_name(_name(subject))
            .issuer_name(issuer).public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(not_before).not_valid_after(not_after)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()), False))


def ca(directory, name="ca"):
    """Writes a self-signed CA as NAME.crt and NAME.key."""
    key = ec.generate_private_key(ec.SECP256R1())
    now = datetime.datetime.utcnow()
    usage = x509.KeyUsage(False, False, False, False, False, True, False,
                          False, False)
    cert = (_build("test CA", _name("test CA"), key, key, now - DAY, now + 30 * DAY)
            .add_extension(x509.BasicConstraints(True, None), True)
            .add_extension(usage, True).sign(key, hashes.SHA256()))
    _write(directory, name, key, cert)


def leaf(directory, name, cn, issuer="ca", days=10, addresses=()):
    """Writes NAME.crt and NAME.key. A negative `days` gives an expired certificate."""
    import ipaddress

    directory = Path(directory)
    ca_key = serialization.load_pem_private_key(
        (directory / f"{issuer}.key").read_bytes(), None)
    ca_cert = x509.load_pem_x509_certificate(
        (directory / f"{issuer}.crt").read_bytes())
    key = ec.generate_private_key(ec.SECP256R1())
    now = datetime.datetime.utcnow()
    names = [x509.DNSName(cn)]
    names += [x509.IPAddress(ipaddress.ip_address(a)) for a in addresses]
    usage = x509.KeyUsage(True, False, False, False, False, False, False,
                          False, False)
    cert = (_build(cn, ca_cert.subject, key, ca_key, now - 60 * DAY, now + days * DAY)
            .add_extension(x509.BasicConstraints(False, None), True)
            .add_extension(usage, True)
            .add_extension(x509.ExtendedKeyUsage(
                [ExtendedKeyUsageOID.SERVER_AUTH,
                 ExtendedKeyUsageOID.CLIENT_AUTH]), False)
            .add_extension(x509.SubjectAlternativeName(names), False)
            .sign(ca_key, hashes.SHA256()))
    _write(directory, name, key, cert)
