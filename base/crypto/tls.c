/* Sans-I/O TLS on top of OpenSSL. A process may hold many thousands of connections, so this
 * layer has no buffers of its own: a custom BIO reads and writes the caller's buffers for the
 * duration of each call. */
#include "base/crypto/tls.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <errno.h>
#include <openssl/bio.h>
#include <openssl/crypto.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

struct tls {
	SSL *ssl;
	const uint8_t *in; /* Borrowed during tls_feed(). */
	size_t in_len;
	size_t received; /* Total bytes passed to tls_feed(). */
	struct buf *out; /* Borrowed during each call. */
	bool client, failed;
	/* Unlike SSL_is_init_finished(), this stays true while a KeyUpdate is incomplete. */
	bool handshake_done;
	bool closed; /* The peer has sent close_notify. */
};

struct tls_ctx {
	SSL_CTX *ssl;
	enum tls_role role;
};

static bool is_mutual(enum tls_role r)
{
	return r == TLS_MUTUAL_CLIENT || r == TLS_MUTUAL_SERVER;
}

static bool is_client(enum tls_role r)
{
	return r == TLS_CLIENT || r == TLS_MUTUAL_CLIENT;
}

/* Describes the oldest error in OpenSSL's error queue, and clears the queue. */
static const char *openssl_error(void)
{
	static __thread char text[160];
	unsigned long code = ERR_get_error();
	const char *s;

	if (code == 0)
		return "unknown reason";
	s = ERR_reason_error_string(code);
	if (s)
		snprintf(text, sizeof text, "%s", s);
	else
		ERR_error_string_n(code, text, sizeof text);
	ERR_clear_error();
	return text;
}

/* ---- A BIO over the caller's buffers ----------------------------------------------------- */

static int bio_read(BIO *b, char *p, int n)
{
	struct tls *t = BIO_get_data(b);
	size_t k = (size_t)n < t->in_len ? (size_t)n : t->in_len;

	BIO_clear_retry_flags(b);
	if (k == 0) {
		BIO_set_retry_read(b);
		return -1;
	}
	memcpy(p, t->in, k);
	t->in += k;
	t->in_len -= k;
	return (int)k;
}

static int bio_write(BIO *b, const char *p, int n)
{
	struct tls *t = BIO_get_data(b);

	BIO_clear_retry_flags(b);
	AN(t->out);
	buf_put(t->out, p, (size_t)n);
	return n;
}

static long bio_ctrl(BIO *b, int cmd, long num, void *ptr)
{
	(void)b;
	(void)num;
	(void)ptr;
	return cmd == BIO_CTRL_FLUSH ? 1 : 0;
}

static BIO_METHOD *method;

static void init_bio_method(void)
{
	method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "caller buffers");
	AN(method);
	BIO_meth_set_read(method, bio_read);
	BIO_meth_set_write(method, bio_write);
	BIO_meth_set_ctrl(method, bio_ctrl);
}

static BIO_METHOD *bio_method(void)
{
	static CRYPTO_ONCE once = CRYPTO_ONCE_STATIC_INIT;

	AN(CRYPTO_THREAD_run_once(&once, init_bio_method));
	return method;
}

/* ---- Contexts ---------------------------------------------------------------------------- */

/* Stops OpenSSL from prompting on the terminal, and records that the key is encrypted. */
static int reject_password_prompt(char *p, int n, int w, void *arg)
{
	(void)p;
	(void)n;
	(void)w;
	*(bool *)arg = true;
	return -1;
}

/* Opens the file first, because errno explains a failure better than OpenSSL does. */
static int check_file(const char *kind, const char *path, struct err *e)
{
	FILE *f;

	if (!path || !*path)
		return err_set(e, ERR_CONFIG, "no %s file is configured", kind);
	f = fopen(path, "r");
	if (!f)
		return err_errno(e, errno, "cannot open %s file %s", kind, path);
	fclose(f);
	return 0;
}

static int load_cert_and_key(SSL_CTX *c, const struct tls_files *f, struct err *e)
{
	bool encrypted = false;
	int rv = check_file("certificate", f->cert, e);

	if (!rv)
		rv = check_file("key", f->key, e);
	if (rv)
		return rv;
	SSL_CTX_set_default_passwd_cb(c, reject_password_prompt);
	SSL_CTX_set_default_passwd_cb_userdata(c, &encrypted);
	if (SSL_CTX_use_certificate_chain_file(c, f->cert) != 1)
		rv = err_set(e, ERR_TLS, "cannot load certificate file %s: %s", f->cert,
			     openssl_error());
	else if (SSL_CTX_use_PrivateKey_file(c, f->key, SSL_FILETYPE_PEM) != 1)
		rv = err_set(e, ERR_TLS, "cannot load key file %s: %s", f->key,
			     encrypted ? "password-protected keys are not supported" :
					 openssl_error());
	else if (SSL_CTX_check_private_key(c) != 1)
		rv = err_set(e, ERR_TLS, "key file %s does not match the certificate %s", f->key,
			     f->cert);
	ERR_clear_error();
	SSL_CTX_set_default_passwd_cb_userdata(c, NULL);
	SSL_CTX_set_default_passwd_cb(c, NULL);
	return rv;
}

static int load_ca(SSL_CTX *c, const struct tls_files *f, bool required, struct err *e)
{
	int rv;

	if (!f->ca && !required) {
		if (SSL_CTX_set_default_verify_paths(c) != 1)
			return err_set(e, ERR_TLS, "cannot load the system CA certificates: %s",
				       openssl_error());
		return 0;
	}
	rv = check_file("CA", f->ca, e);
	if (rv)
		return rv;
	if (SSL_CTX_load_verify_locations(c, f->ca, NULL) != 1)
		return err_set(e, ERR_TLS, "cannot load CA file %s: %s", f->ca, openssl_error());
	return 0;
}

int tls_ctx_new(struct tls_ctx **out, enum tls_role role, const struct tls_files *files,
		struct err *e)
{
	struct tls_ctx *ctx = xcalloc(1, sizeof *ctx);
	SSL_CTX *c;
	int rv = 0;

	*out = NULL;
	ERR_clear_error();
	ctx->role = role;
	ctx->ssl = c = SSL_CTX_new(TLS_method());
	AN(c);
	AN(SSL_CTX_set_min_proto_version(c, TLS1_3_VERSION));
	/* Prefer AES-128-GCM, which is the fastest and is sufficiently strong. */
	AN(SSL_CTX_set_ciphersuites(c, "TLS_AES_128_GCM_SHA256:"
				       "TLS_CHACHA20_POLY1305_SHA256:"
				       "TLS_AES_256_GCM_SHA384"));
	SSL_CTX_set_options(c, SSL_OP_CIPHER_SERVER_PREFERENCE | SSL_OP_NO_RENEGOTIATION |
				       SSL_OP_NO_COMPRESSION);
	SSL_CTX_set_mode(c, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
	SSL_CTX_set_session_cache_mode(c, SSL_SESS_CACHE_OFF);
	/* Connections between nodes are long-lived and do not need session tickets. */
	SSL_CTX_set_num_tickets(c, role == TLS_SERVER ? 1 : 0);
	if (role != TLS_CLIENT)
		rv = load_cert_and_key(c, files, e);
	if (!rv && role != TLS_SERVER)
		rv = load_ca(c, files, is_mutual(role), e);
	if (rv) {
		tls_ctx_free(ctx);
		return rv;
	}
	SSL_CTX_set_verify(c,
			   role == TLS_SERVER ? SSL_VERIFY_NONE :
						SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT,
			   NULL);
	*out = ctx;
	return 0;
}

void tls_ctx_free(struct tls_ctx *ctx)
{
	if (!ctx)
		return;
	SSL_CTX_free(ctx->ssl);
	free(ctx);
}

/* ---- Certificate validation -------------------------------------------------------------- */

static int cert_name(X509 *x, char name[TLS_NAME_MAX], struct err *e)
{
	X509_NAME *subject = X509_get_subject_name(x);
	GENERAL_NAMES *alts;
	bool found = false;
	int i, at, n;

	at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
	if (at < 0)
		return err_set(e, ERR_TLS, "the certificate has no CN");
	if (X509_NAME_get_index_by_NID(subject, NID_commonName, at) >= 0)
		return err_set(e, ERR_TLS, "the certificate has more than one CN");
	n = X509_NAME_get_text_by_NID(subject, NID_commonName, name, TLS_NAME_MAX);
	/* OpenSSL truncates a long name, and allows embedded NULs and wildcards. */
	if (n <= 0 || n >= TLS_NAME_MAX - 1 || strlen(name) != (size_t)n || strchr(name, '*'))
		return err_set(e, ERR_TLS, "the certificate's CN is not a plain host name");
	for (i = 0; i < n; i++)
		if (name[i] <= ' ' || name[i] > '~')
			return err_set(e, ERR_TLS, "the certificate's CN is not a plain host name");
	alts = X509_get_ext_d2i(x, NID_subject_alt_name, NULL, NULL);
	for (i = 0; i < sk_GENERAL_NAME_num(alts); i++) {
		const GENERAL_NAME *g = sk_GENERAL_NAME_value(alts, i);
		const ASN1_STRING *s;

		if (g->type != GEN_DNS)
			continue;
		s = g->d.dNSName;
		if (ASN1_STRING_length(s) == n &&
		    memcmp(ASN1_STRING_get0_data(s), name, (size_t)n) == 0)
			found = true;
	}
	GENERAL_NAMES_free(alts);
	if (!found)
		return err_set(e, ERR_TLS,
			       "the certificate's CN %s is not one "
			       "of its dNSNames",
			       name);
	return 0;
}

int tls_peer_name(struct tls *t, char name[TLS_NAME_MAX], struct err *e)
{
	X509 *x = SSL_get1_peer_certificate(t->ssl);
	int rv;

	if (!x)
		return err_set(e, ERR_TLS, "the peer presented no certificate");
	rv = cert_name(x, name, e);
	X509_free(x);
	return rv;
}

/* Verifies the local certificate as a peer would: against the CA store, for the given purpose. */
static int verify_local_cert(const struct tls_ctx *ctx, X509 *x, const char *purpose,
			     const char *local_name, struct err *e)
{
	STACK_OF(X509) *chain = NULL;
	X509_STORE_CTX *sc = X509_STORE_CTX_new();
	int rv = 0;

	AN(sc);
	SSL_CTX_get0_chain_certs(ctx->ssl, &chain);
	AN(X509_STORE_CTX_init(sc, SSL_CTX_get_cert_store(ctx->ssl), x, chain));
	AN(X509_STORE_CTX_set_default(sc, purpose));
	if (X509_verify_cert(sc) != 1)
		rv = err_set(e, ERR_TLS, "cannot verify the certificate of %s: %s", local_name,
			     X509_verify_cert_error_string(X509_STORE_CTX_get_error(sc)));
	X509_STORE_CTX_free(sc);
	ERR_clear_error();
	return rv;
}

int tls_ctx_local_name(const struct tls_ctx *ctx, char name[TLS_NAME_MAX], struct err *e)
{
	return cert_name(SSL_CTX_get0_certificate(ctx->ssl), name, e);
}

int tls_ctx_check_local_cert(const struct tls_ctx *ctx, const char *name, struct err *e)
{
	X509 *x = SSL_CTX_get0_certificate(ctx->ssl);
	char local_name[TLS_NAME_MAX];
	int rv;

	AN(x);
	rv = cert_name(x, local_name, e);
	if (rv)
		return rv;
	if (strcmp(local_name, name) != 0)
		return err_set(e, ERR_TLS,
			       "the certificate is for %s, not for "
			       "%s",
			       local_name, name);
	if (is_mutual(ctx->role)) {
		/* A node both accepts and initiates peer connections. */
		if (ctx->role == TLS_MUTUAL_SERVER)
			rv = verify_local_cert(ctx, x, "ssl_server", local_name, e);
		return rv ? rv : verify_local_cert(ctx, x, "ssl_client", local_name, e);
	}
	if (X509_cmp_current_time(X509_get0_notAfter(x)) < 0)
		return err_set(e, ERR_TLS, "the certificate of %s has expired", local_name);
	return 0;
}

static int64_t cert_expires(const X509 *x)
{
	struct tm tm;

	if (ASN1_TIME_to_tm(X509_get0_notAfter(x), &tm) != 1)
		return 0; /* Treat an invalid date as expired. */
	return timegm(&tm);
}

int64_t tls_ctx_expires(const struct tls_ctx *ctx)
{
	STACK_OF(X509) *chain = NULL;
	int64_t earliest = cert_expires(SSL_CTX_get0_certificate(ctx->ssl));
	int i;

	SSL_CTX_get0_chain_certs(ctx->ssl, &chain);
	for (i = 0; i < sk_X509_num(chain); i++) {
		int64_t t = cert_expires(sk_X509_value(chain, i));

		if (t < earliest)
			earliest = t;
	}
	return earliest;
}

bool tls_ctx_covers(const struct tls_ctx *ctx, const char *host)
{
	X509 *cert = SSL_CTX_get0_certificate(ctx->ssl);
	int rv = X509_check_ip_asc(cert, host, 0);

	if (rv < 0) /* not an IP address */
		rv = X509_check_host(cert, host, 0, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS, NULL);
	ERR_clear_error();
	return rv == 1;
}

int tls_verify_client(struct tls *t, const struct tls_ctx *ctx, int64_t *expires_s, struct err *e)
{
	X509_STORE_CTX *sc = X509_STORE_CTX_new();
	int rv = 0;

	AN(sc);
	AN(X509_STORE_CTX_init(sc, SSL_CTX_get_cert_store(ctx->ssl),
			       SSL_get0_peer_certificate(t->ssl), SSL_get_peer_cert_chain(t->ssl)));
	AN(X509_STORE_CTX_set_default(sc, "ssl_client"));
	if (X509_verify_cert(sc) != 1)
		rv = err_set(e, ERR_TLS, "cannot verify the client's certificate: %s",
			     X509_verify_cert_error_string(X509_STORE_CTX_get_error(sc)));
	*expires_s = INT64_MAX;
	for (int i = 0; !rv && i < sk_X509_num(X509_STORE_CTX_get0_chain(sc)); i++) {
		int64_t s = cert_expires(sk_X509_value(X509_STORE_CTX_get0_chain(sc), i));

		if (s < *expires_s)
			*expires_s = s;
	}
	X509_STORE_CTX_free(sc);
	ERR_clear_error();
	return rv;
}

/* ---- Connections ------------------------------------------------------------------------- */

static int expect_host(SSL *s, const char *host, struct err *e)
{
	X509_VERIFY_PARAM *p = SSL_get0_param(s);

	if (X509_VERIFY_PARAM_set1_ip_asc(p, host) == 1)
		return 0;
	ERR_clear_error();
	SSL_set_hostflags(s, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS);
	if (SSL_set1_host(s, host) != 1 || SSL_set_tlsext_host_name(s, host) != 1)
		return err_set(e, ERR_TLS, "invalid host name \"%s\": %s", host, openssl_error());
	return 0;
}

int tls_new(struct tls **out, struct tls_ctx *ctx, const char *host, struct err *e)
{
	struct tls *t = xcalloc(1, sizeof *t);
	BIO *b;
	int rv;

	*out = NULL;
	t->client = is_client(ctx->role);
	t->ssl = SSL_new(ctx->ssl);
	AN(t->ssl);
	b = BIO_new(bio_method());
	AN(b);
	BIO_set_data(b, t);
	BIO_set_init(b, 1);
	SSL_set_bio(t->ssl, b, b);
	if (t->client)
		SSL_set_connect_state(t->ssl);
	else
		SSL_set_accept_state(t->ssl);
	if (ctx->role == TLS_CLIENT) {
		AN(host); /* Without a host name, any valid certificate would be accepted. */
		rv = expect_host(t->ssl, host, e);
		if (rv) {
			tls_free(t);
			return rv;
		}
	}
	*out = t;
	return 0;
}

void tls_free(struct tls *t)
{
	struct buf discarded = BUF_INIT;

	if (!t)
		return;
	t->out = &discarded; /* Discards anything that OpenSSL writes during cleanup. */
	SSL_free(t->ssl);
	buf_release(&discarded);
	free(t);
}

bool tls_is_established(const struct tls *t)
{
	return !t->failed && t->handshake_done;
}

/* Converts a failed OpenSSL call to an error code. Returns 0 if it only needs more input. */
static int translate_error(struct tls *t, int ret, struct err *e)
{
	int ssl_error = SSL_get_error(t->ssl, ret);
	long verify;

	if (ssl_error == SSL_ERROR_WANT_READ)
		return 0;
	if (ssl_error == SSL_ERROR_ZERO_RETURN) {
		t->closed = true;
		return err_set(e, ERR_CLOSED, "closed by the peer");
	}
	t->failed = true;
	verify = SSL_get_verify_result(t->ssl);
	if (verify != X509_V_OK) {
		ERR_clear_error();
		return err_set(e, ERR_TLS, "cannot verify the peer's certificate: %s",
			       X509_verify_cert_error_string(verify));
	}
	return err_set(e, ERR_TLS, "TLS protocol error: %s", openssl_error());
}

static int fail(struct tls *t, const char *reason, struct err *e)
{
	t->failed = true;
	return err_set(e, ERR_TLS, "%s", reason);
}

/* SSL_get_error() needs an empty error queue. Testing it is much cheaper than clearing it. */
static void clear_errors(void)
{
	if (ERR_peek_error())
		ERR_clear_error();
}

static int advance_handshake(struct tls *t, struct err *e)
{
	int ret;

	ERR_clear_error();
	ret = SSL_do_handshake(t->ssl);
	t->handshake_done |= ret == 1;
	return ret == 1 ? 0 : translate_error(t, ret, e);
}

int tls_start(struct tls *t, struct buf *out, struct err *e)
{
	int rv;

	t->out = out;
	rv = advance_handshake(t, e);
	t->out = NULL;
	return rv;
}

static int process_input(struct tls *t, struct buf *plain, struct err *e)
{
	if (t->failed)
		return err_set(e, ERR_TLS, "the TLS connection has already failed");
	if (t->closed)
		return err_set(e, ERR_CLOSED, "closed by the peer");
	if (!SSL_is_init_finished(t->ssl)) {
		int rv = advance_handshake(t, e);

		if (rv || !SSL_is_init_finished(t->ssl))
			return rv;
	}
	while (t->in_len || SSL_pending(t->ssl)) {
		/* Read one record at a time, reserving no more space than the input can fill. */
		size_t space = t->in_len + (size_t)SSL_pending(t->ssl) + 1;
		int ret;

		if (space > TLS_RECORD_MAX)
			space = TLS_RECORD_MAX;
		clear_errors();
		ret = SSL_read(t->ssl, buf_reserve(plain, space), (int)space);
		if (ret <= 0)
			return translate_error(t, ret, e);
		plain->len += (size_t)ret;
	}
	return 0;
}

int tls_feed(struct tls *t, const void *p, size_t n, struct buf *plain, struct buf *out,
	     struct err *e)
{
	int rv;

	t->in = p;
	t->in_len = n;
	t->received += n;
	t->out = out;
	rv = process_input(t, plain, e);
	if (!rv && t->in_len)
		rv = fail(t, "cannot read: TLS did not accept all of the input", e);
	t->in = NULL;
	t->in_len = 0;
	t->out = NULL;
	return rv;
}

size_t tls_handshake_bytes(const struct tls *t)
{
	/* OpenSSL allocates a ClientHello's declared length as soon as it has its header. */
	const size_t client_hello_max = 129u << 10;

	if (t->handshake_done)
		return 0;
	return t->received + (SSL_get_state(t->ssl) == TLS_ST_SR_CLNT_HELLO ? client_hello_max : 0);
}

int tls_write(struct tls *t, const void *p, size_t n, struct buf *out, struct err *e)
{
	const uint8_t *q = p;
	int rv = 0;

	if (t->failed)
		return err_set(e, ERR_TLS, "the TLS connection has already failed");
	/* The peer can cause this at any time, by sending a part of a KeyUpdate. */
	if (!SSL_is_init_finished(t->ssl))
		return fail(t, "cannot write: the peer's handshake message is incomplete", e);
	t->out = out;
	buf_reserve(out, n + (n / TLS_RECORD_MAX + 1) * 32);
	while (n) {
		int k = n > TLS_RECORD_MAX ? TLS_RECORD_MAX : (int)n, ret;

		clear_errors();
		ret = SSL_write(t->ssl, q, k);
		if (ret <= 0) {
			rv = translate_error(t, ret, e);
			if (!rv)
				rv = fail(t, "cannot write: TLS waits for the peer", e);
			break;
		}
		q += ret;
		n -= (size_t)ret;
	}
	t->out = NULL;
	return rv;
}

void tls_close(struct tls *t, struct buf *out)
{
	if (t->failed || !SSL_is_init_finished(t->ssl))
		return;
	t->out = out;
	ERR_clear_error();
	SSL_shutdown(t->ssl);
	ERR_clear_error();
	t->out = NULL;
}
