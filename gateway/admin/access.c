/* Loads the certificates of the admin port, and authorizes its clients. */
#include "base/alloc.h"
#include "base/cluster/cert_name.h"
#include "gateway/admin/access.h"
#include "gateway/admin/admin.h"

#include <stdlib.h>
#include <string.h>

static bool is_operator_name(const char *text, const char *cluster, struct cert_name *name)
{
	return cert_name_parse(name, text) && strcmp(name->cluster, cluster) == 0 &&
	       (name->kind == CERT_ADMIN || name->kind == CERT_VIEWER);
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
	free(access);
}

int admin_access_check(const struct admin_access *access, struct tls *tls, struct admin_grant *out,
		       struct err *e)
{
	struct cert_name name;

	if (tls_verify_client(tls, access->tls, &out->expires_s, e) ||
	    tls_peer_name(tls, out->name, e))
		return ERR_TLS;
	if (!is_operator_name(out->name, access->cluster, &name))
		return err_set(e, ERR_PERM,
			       "%s is not an admin or viewer certificate of cluster %s", out->name,
			       access->cluster);
	out->viewer = name.kind == CERT_VIEWER;
	return 0;
}
