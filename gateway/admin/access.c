/* Loads the certificates and the deny list of the admin port, and authorizes its clients. */
#include "base/alloc.h"
#include "base/crypto/cert_name.h"
#include "base/os/file.h"
#include "gateway/admin/access.h"
#include "gateway/admin/admin.h"

#include <stdlib.h>
#include <string.h>

#define DENY_FILE_MAX (64u << 10) /* bytes */

static bool is_operator_name(const char *text, const char *cluster, struct cert_name *name)
{
	return cert_name_parse(name, text) && strcmp(name->cluster, cluster) == 0 &&
	       (name->kind == CERT_ADMIN || name->kind == CERT_VIEWER);
}

/* A missing file or a malformed line is an error, because ignoring it would restore the access of
 * a revoked certificate. */
static int load_deny_file(struct admin_access *access, const char *path, struct err *e)
{
	struct buf text = BUF_INIT;
	int rv = file_read_all(path, DENY_FILE_MAX, &text, e);
	char *rest, *line;

	if (!rv && text.len && memchr(text.data, 0, text.len))
		rv = err_set(e, ERR_CONFIG, "%s contains a NUL byte", path);
	buf_u8(&text, 0);
	rest = (char *)text.data;
	for (unsigned number = 1; !rv && (line = strsep(&rest, "\n")); number++) {
		struct cert_name name;
		size_t n;

		line += strspn(line, " \t");
		for (n = strcspn(line, "#"); n && strchr(" \t\r", line[n - 1]);)
			n--;
		line[n] = 0;
		if (is_operator_name(line, access->cluster, &name))
			buf_put(&access->denied, line, n + 1);
		else if (n)
			rv = err_set(e, ERR_CONFIG,
				     "%s:%u: expected admin-NAME.%s.quipu or viewer-NAME.%s.quipu",
				     path, number, access->cluster, access->cluster);
	}
	buf_release(&text);
	return rv ? err_wrap(e, "cannot load admin.deny_file") : 0;
}

int admin_access_load(struct admin_access **out, const struct conf *c, struct err *e)
{
	struct tls_files files = { .ca = c->tls.ca, .cert = c->tls.cert, .key = c->tls.key };
	struct admin_access *access;
	int rv = 0;

	*out = NULL;
	if (!*c->admin.listen)
		return 0;
	access = xcalloc(1, sizeof *access);
	access->cluster = c->node.cluster;
	if (tls_ctx_new(&access->tls, TLS_MUTUAL_SERVER, &files, e))
		rv = err_wrap(e, "cannot load the certificate for admin.listen");
	if (!rv && *c->admin.deny_file)
		rv = load_deny_file(access, c->admin.deny_file, e);
	if (rv)
		admin_access_free(access);
	else
		*out = access;
	return rv;
}

void admin_access_free(struct admin_access *access)
{
	if (!access)
		return;
	tls_ctx_free(access->tls);
	buf_release(&access->denied);
	free(access);
}

int admin_access_check(const struct admin_access *access, struct tls *tls, struct admin_grant *out,
		       struct err *e)
{
	const char *denied = (const char *)access->denied.data;
	struct cert_name name;

	if (tls_verify_client(tls, access->tls, &out->expires_s, e) ||
	    tls_peer_name(tls, out->name, e))
		return ERR_TLS;
	if (!is_operator_name(out->name, access->cluster, &name))
		return err_set(e, ERR_PERM,
			       "%s is not an admin or viewer certificate of cluster %s", out->name,
			       access->cluster);
	for (size_t at = 0; at < access->denied.len; at += strlen(denied + at) + 1)
		if (strcasecmp(denied + at, out->name) == 0)
			return err_set(e, ERR_PERM, "the certificate %s is revoked", out->name);
	out->viewer = name.kind == CERT_VIEWER;
	return 0;
}
