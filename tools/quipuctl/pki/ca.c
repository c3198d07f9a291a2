/* quipuctl ca: manages a cluster's private certificate authority. The CA has its own directory,
 * to which the nodes need no access:
 *
 *   ca.crt, ca.key             the signing CA
 *   bundle.crt                 the trust bundle (tls.ca); holds both CAs during a rotation
 *   node-N.crt, node-N.key     for peer connections of node N
 *   gateway.crt, gateway.key   the server certificate for clients
 *   KIND-NAME.crt and .key     client certificates of the kinds admin, viewer and worker
 *   next.crt, next.key         the new CA, between `rotate begin` and `rotate switch`
 *   old.crt, old.key           the old CA, between `rotate switch` and `rotate finish`
 *
 * The files of consecutive rotation steps are compatible, so nodes can be updated one at a
 * time. */
#include "base/alloc.h"
#include "base/crypto/secret.h"
#include "base/rand.h"
#include "base/server/conf.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"
#include "tools/quipuctl/pki/ca.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <openssl/obj_mac.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define CA_DAYS 3650
#define LEAF_DAYS 365
#define CERTS_MAX 256 /* certificates listed per directory */

static const char *build_path(const struct ctl *c, char out[PKI_PATH_MAX], const char *name)
{
	snprintf(out, PKI_PATH_MAX, "%s/%s", c->dir, name);
	return out;
}

static bool ca_file_exists(const struct ctl *c, const char *name)
{
	char path[PKI_PATH_MAX];

	return access(build_path(c, path, name), F_OK) == 0;
}

static int report_failure(const struct ctl *c, int rv, const struct err *e)
{
	ctl_fail(c, ERR_CONFIG,
		 rv == ERR_EXISTS    ? "exists" :
		 rv == ERR_NOT_FOUND ? "not-found" :
				       "ca",
		 e);
	return CTL_FAILED;
}

static int read_ca(const struct ctl *c, struct pki_pair *ca, struct err *e)
{
	char path[PKI_PATH_MAX];
	int rv;

	*ca = (struct pki_pair){ NULL, NULL };
	rv = pki_read_cert(build_path(c, path, "ca.crt"), &ca->cert, e);
	if (!rv)
		rv = pki_read_key(build_path(c, path, "ca.key"), &ca->key, e);
	if (!rv && X509_check_private_key(ca->cert, ca->key) != 1)
		rv = err_set(e, ERR_CONFIG, "cannot load the CA: %s/ca.key does not match ca.crt",
			     c->dir);
	if (!rv && pki_check_issuer(ca, e))
		rv = err_wrap(e, "cannot sign with %s/ca.crt", c->dir);
	if (rv)
		pki_release(ca);
	return rv;
}

/* Writes the key first, so that a crash never leaves a certificate without a key. */
static int write_pair(const struct ctl *c, const char *name, const struct pki_pair *p, bool force,
		      struct err *e)
{
	char crt[PKI_PATH_MAX], key[PKI_PATH_MAX], file[128];
	int rv;

	snprintf(file, sizeof file, "%.100s.crt", name);
	build_path(c, crt, file);
	snprintf(file, sizeof file, "%.100s.key", name);
	build_path(c, key, file);
	if (!force && access(crt, F_OK) == 0)
		return err_set(e, ERR_EXISTS, "%s already exists; use --force to overwrite it",
			       crt);
	rv = pki_write_key(key, p->key, force, e);
	return rv ? rv : pki_write_cert(crt, &p->cert, 1, force, e);
}

static void generate_ca(struct pki_pair *out, const char *cluster, unsigned days)
{
	char cn[PKI_CLUSTER_MAX + 16];

	snprintf(cn, sizeof cn, "%.40s CA %08x", cluster, (unsigned)rand_u64(&rand_real));
	pki_generate(out, PKI_CA, cluster, cn, NULL, days, NULL);
}

static int write_bundle(const struct ctl *c, const char *other, struct err *e)
{
	X509 *certs[2] = { NULL, NULL };
	char path[PKI_PATH_MAX];
	int rv = pki_read_cert(build_path(c, path, "ca.crt"), &certs[0], e);

	if (!rv && other)
		rv = pki_read_cert(build_path(c, path, other), &certs[1], e);
	if (!rv)
		rv = pki_write_cert(build_path(c, path, "bundle.crt"), certs, other ? 2 : 1, true,
				    e);
	X509_free(certs[0]);
	X509_free(certs[1]);
	return rv;
}

/* ---- Creating the CA and issuing certificates -------------------------------------------- */

int ca_create(const struct ctl *c, const char *cluster, struct err *e)
{
	struct pki_pair ca;
	int rv;

	if (mkdir(c->dir, 0700) && errno != EEXIST)
		return err_errno(e, errno, "cannot create directory %s", c->dir);
	if (ca_file_exists(c, "next.crt") || ca_file_exists(c, "old.crt"))
		return err_set(e, ERR_EXISTS,
			       "cannot create a CA in %s: a rotation is in progress (see "
			       "quipuctl ca show)",
			       c->dir);
	generate_ca(&ca, cluster, c->days ? c->days : CA_DAYS);
	rv = write_pair(c, "ca", &ca, c->force, e);
	pki_release(&ca);
	return rv ? rv : write_bundle(c, NULL, e);
}

int ctl_ca_init(struct ctl *c)
{
	struct err e = { 0 };

	if (!pki_cluster_name_valid(c->args[0]))
		return cli_usage_error(
			"invalid CLUSTER: expected at most %d letters, digits and dashes",
			PKI_CLUSTER_MAX);
	if (ca_create(c, c->args[0], &e))
		return report_failure(c, e.code, &e);
	if (c->json)
		return ctl_print_json(json_pack("{s:b,s:s}", "ok", 1, "dir", c->dir));
	printf("Created %s/ca.key for cluster %s. Do not store it on a node.\n"
	       "Copy %s/bundle.crt to every node and set tls.ca to it.\n",
	       c->dir, c->args[0], c->dir);
	return CTL_OK;
}

int ca_name_member(struct ca_leaf *out, enum cert_kind kind, const char *label, const char *cluster,
		   struct err *e)
{
	const char *prefix = cert_kind_name(kind);
	int n;

	*out = (struct ca_leaf){ .kind = kind == CERT_NODE ? PKI_NODE : PKI_CLIENT };
	if (!pki_cluster_name_valid(label))
		return err_set(e, ERR_INVALID,
			       "invalid %s name: expected at most %d letters, digits and dashes",
			       prefix, PKI_CLUSTER_MAX);
	snprintf(out->file, sizeof out->file, "%s-%s", prefix, label);
	if (!pki_cluster_name_valid(cluster))
		return err_set(
			e, ERR_INVALID,
			"cannot issue %s: the CA's organization \"%s\" is not a cluster name",
			out->file, cluster);
	n = snprintf(out->cn, sizeof out->cn, "%s-%s.%s.quipu", prefix, label, cluster);
	if (n > CERT_NAME_MAX || !pki_san_add(out->san, sizeof out->san, out->cn))
		return err_set(e, ERR_INVALID,
			       "cannot issue %s.%s.quipu: the name is longer than %d characters",
			       out->file, cluster, CERT_NAME_MAX);
	return 0;
}

int ca_name_gateway(struct ca_leaf *out, const char *const *hosts, unsigned n, struct err *e)
{
	*out = (struct ca_leaf){ .kind = PKI_GATEWAY, .file = "gateway" };
	if (n > PKI_NAMES_MAX)
		return err_set(e, ERR_INVALID,
			       "a gateway certificate can have at most %d host names",
			       PKI_NAMES_MAX);
	snprintf(out->cn, sizeof out->cn, "%.64s", hosts[0]);
	for (unsigned i = 0; i < n; i++) {
		size_t len = strlen(hosts[i]);

		if (len >= 6 && strcmp(hosts[i] + len - 6, ".quipu") == 0)
			return err_set(e, ERR_INVALID,
				       "invalid host \"%s\": names that end in .quipu are reserved "
				       "for nodes",
				       hosts[i]);
		if (!pki_san_add(out->san, sizeof out->san, hosts[i]))
			return err_set(e, ERR_INVALID,
				       "invalid host \"%s\": expected a host name or an IP address",
				       hosts[i]);
	}
	return 0;
}

static unsigned leaf_days(const struct ctl *c)
{
	return c->days ? c->days : LEAF_DAYS;
}

int ca_issue(const struct ctl *c, const struct ca_leaf *leaf, struct err *e)
{
	char cluster[PKI_CLUSTER_MAX + 1];
	struct pki_pair ca, pair;
	int64_t ca_days;
	int rv = read_ca(c, &ca, e);

	if (rv)
		return rv;
	pki_name(ca.cert, NID_organizationName, cluster, sizeof cluster);
	ca_days = (pki_expiry(ca.cert) - (int64_t)time(NULL)) / 86400;
	if ((int64_t)leaf_days(c) > ca_days) {
		rv = err_set(e, ERR_CONFIG,
			     "cannot issue the certificate: the CA expires in %" PRId64
			     " days; reduce --days or run quipuctl ca rotate begin",
			     ca_days);
	} else {
		pki_generate(&pair, leaf->kind, cluster, leaf->cn, leaf->san, leaf_days(c), &ca);
		rv = write_pair(c, leaf->file, &pair, c->force, e);
		pki_release(&pair);
	}
	pki_release(&ca);
	return rv;
}

static int issue_and_report(const struct ctl *c, const struct ca_leaf *leaf)
{
	struct err e = { 0 };
	int rv = ca_issue(c, leaf, &e);

	if (rv)
		return report_failure(c, rv, &e);
	if (c->json)
		return ctl_print_json(
			json_pack("{s:b,s:s,s:s}", "ok", 1, "name", leaf->cn, "file", leaf->file));
	printf("wrote %s/%s.crt and its key for %s, valid for %u days\n", c->dir, leaf->file,
	       leaf->cn, leaf_days(c));
	return CTL_OK;
}

static int issue_member(const struct ctl *c, enum cert_kind kind, const char *label)
{
	char cluster[PKI_CLUSTER_MAX + 1];
	struct err e = { 0 };
	struct ca_leaf leaf;
	struct pki_pair ca;
	int rv = read_ca(c, &ca, &e);

	if (rv)
		return report_failure(c, rv, &e);
	pki_name(ca.cert, NID_organizationName, cluster, sizeof cluster);
	pki_release(&ca);
	if (ca_name_member(&leaf, kind, label, cluster, &e))
		return cli_usage_error("%s", e.msg);
	return issue_and_report(c, &leaf);
}

int ctl_ca_issue_node(struct ctl *c)
{
	char label[24];
	uint64_t id;

	if (!ctl_parse_number("NODE", c->args[0], 1, NODE_ID_MAX, &id))
		return CTL_USAGE;
	snprintf(label, sizeof label, "%" PRIu64, id);
	return issue_member(c, CERT_NODE, label);
}

int ctl_ca_issue_worker(struct ctl *c)
{
	return issue_member(c, CERT_WORKER, c->args[0]);
}

int ctl_ca_issue_admin(struct ctl *c)
{
	return issue_member(c, CERT_ADMIN, c->args[0]);
}

int ctl_ca_issue_viewer(struct ctl *c)
{
	return issue_member(c, CERT_VIEWER, c->args[0]);
}

int ctl_ca_issue_gateway(struct ctl *c)
{
	struct ca_leaf leaf;
	struct err e;

	if (ca_name_gateway(&leaf, (const char *const *)c->args, (unsigned)c->n_args, &e))
		return cli_usage_error("%s", e.msg);
	return issue_and_report(c, &leaf);
}

/* ---- Rotation ---------------------------------------------------------------------------- */

static int print_step_result(struct ctl *c, const char *step, const char *text)
{
	if (c->json)
		return ctl_print_json(json_pack("{s:b,s:s}", "ok", 1, "step", step));
	puts(text);
	return CTL_OK;
}

int ctl_ca_rotate_begin(struct ctl *c)
{
	char cluster[PKI_CLUSTER_MAX + 1];
	struct pki_pair ca, next;
	struct err e = { 0 };
	int rv = read_ca(c, &ca, &e);

	if (rv)
		return report_failure(c, rv, &e);
	pki_name(ca.cert, NID_organizationName, cluster, sizeof cluster);
	pki_release(&ca);
	if (ca_file_exists(c, "old.crt")) {
		err_set(&e, ERR_EXISTS,
			"cannot begin a rotation: the previous one is not finished; "
			"run quipuctl ca rotate finish");
		return report_failure(c, e.code, &e);
	}
	if (!ca_file_exists(c, "next.crt")) { /* an interrupted run may have created it */
		generate_ca(&next, cluster, c->days ? c->days : CA_DAYS);
		rv = write_pair(c, "next", &next, true, &e);
		pki_release(&next);
	}
	if (!rv)
		rv = write_bundle(c, "next.crt", &e);
	if (rv)
		return report_failure(c, rv, &e);
	return print_step_result(
		c, "begin",
		"bundle.crt now contains both CAs. Copy it to every node (tls.ca) "
		"and run\n"
		"`quipuctl reload` on each. Then run `quipuctl ca rotate switch`.");
}

/* Renames ca.SUFFIX to old.SUFFIX and next.SUFFIX to ca.SUFFIX, skipping any rename that an
 * interrupted run already did. */
static int promote_next_file(const struct ctl *c, const char *suffix, struct err *e)
{
	char ca[PKI_PATH_MAX], old[PKI_PATH_MAX], next[PKI_PATH_MAX], file[16];

	snprintf(file, sizeof file, "ca.%s", suffix);
	build_path(c, ca, file);
	snprintf(file, sizeof file, "old.%s", suffix);
	build_path(c, old, file);
	snprintf(file, sizeof file, "next.%s", suffix);
	build_path(c, next, file);
	if (access(next, F_OK))
		return 0;
	if ((access(old, F_OK) && rename(ca, old)) || rename(next, ca))
		return err_errno(e, errno, "cannot replace %s with the new CA's file", ca);
	return 0;
}

int ctl_ca_rotate_switch(struct ctl *c)
{
	struct err e = { 0 };
	int rv;

	if (!ca_file_exists(c, "next.crt") && !ca_file_exists(c, "old.crt")) {
		err_set(&e, ERR_NOT_FOUND,
			"cannot switch CAs: no rotation is in progress; run quipuctl "
			"ca rotate begin");
		return report_failure(c, e.code, &e);
	}
	/* Rename next.crt last: its presence shows that the switch is incomplete. */
	rv = promote_next_file(c, "key", &e);
	if (!rv)
		rv = promote_next_file(c, "crt", &e);
	if (!rv)
		rv = write_bundle(c, "old.crt", &e);
	if (rv)
		return report_failure(c, rv, &e);
	return print_step_result(
		c, "switch",
		"The new CA now signs certificates. Reissue each one with `quipuctl "
		"ca issue --force`,\n"
		"install it and run `quipuctl reload`. Then run `quipuctl ca rotate "
		"finish`.");
}

struct cert_file {
	char name[64]; /* file name */
	X509 *cert;
	char key_status[24];
};

static int compare_by_name(const void *a, const void *b)
{
	return strcmp(((const struct cert_file *)a)->name, ((const struct cert_file *)b)->name);
}

static void check_key(const struct ctl *c, struct cert_file *entry)
{
	char path[PKI_PATH_MAX], file[64];
	EVP_PKEY *key = NULL;
	struct stat st;
	struct err e;

	snprintf(file, sizeof file, "%.*s.key", (int)strlen(entry->name) - 4, entry->name);
	if (stat(build_path(c, path, file), &st))
		snprintf(entry->key_status, sizeof entry->key_status, "none");
	else if (secret_is_exposed(path, st.st_mode))
		snprintf(entry->key_status, sizeof entry->key_status, "mode %04o!",
			 st.st_mode & 07777);
	else if (pki_read_key(path, &key, &e))
		snprintf(entry->key_status, sizeof entry->key_status, "unreadable");
	else
		snprintf(entry->key_status, sizeof entry->key_status, "%s",
			 X509_check_private_key(entry->cert, key) == 1 ? "ok" : "mismatch!");
	EVP_PKEY_free(key);
}

/* Loads the directory's certificates, except the bundle, sorted by file name. */
static int list_certificates(const struct ctl *c, struct cert_file *list, unsigned *n,
			     struct err *e)
{
	DIR *d = opendir(c->dir);
	struct dirent *de;

	*n = 0;
	if (!d)
		return err_errno(e, errno, "cannot read directory %s", c->dir);
	while (*n < CERTS_MAX && (de = readdir(d))) {
		size_t k = strlen(de->d_name);
		char path[PKI_PATH_MAX];
		struct cert_file *entry = &list[*n];
		struct err ignored;

		if (k < 5 || k >= sizeof entry->name || strcmp(de->d_name + k - 4, ".crt") != 0 ||
		    strcmp(de->d_name, "bundle.crt") == 0)
			continue;
		snprintf(entry->name, sizeof entry->name, "%.63s", de->d_name);
		if (pki_read_cert(build_path(c, path, entry->name), &entry->cert, &ignored))
			continue;
		check_key(c, entry);
		++*n;
	}
	closedir(d);
	qsort(list, *n, sizeof *list, compare_by_name);
	return 0;
}

int ctl_ca_rotate_finish(struct ctl *c)
{
	struct cert_file *list = xcalloc(CERTS_MAX, sizeof *list);
	struct err e = { 0 };
	X509 *ca = NULL;
	unsigned n = 0, i;
	char path[PKI_PATH_MAX];
	int rv = 0;

	if (!ca_file_exists(c, "old.crt") || ca_file_exists(c, "next.crt"))
		rv = err_set(&e, ERR_NOT_FOUND,
			     "cannot finish the rotation: run the begin and switch steps "
			     "first");
	if (!rv)
		rv = pki_read_cert(build_path(c, path, "ca.crt"), &ca, &e);
	if (!rv)
		rv = list_certificates(c, list, &n, &e);
	for (i = 0; i < n; i++) {
		if (!rv && strcmp(list[i].name, "old.crt") != 0 && !pki_signed_by(list[i].cert, ca))
			rv = err_set(&e, ERR_CONFIG,
				     "cannot finish the rotation: %s is still signed by the "
				     "old CA; reissue it with --force, install it and reload",
				     list[i].name);
		X509_free(list[i].cert);
	}
	X509_free(ca);
	free(list);
	if (!rv)
		rv = write_bundle(c, NULL, &e);
	if (!rv && unlink(build_path(c, path, "old.key")) && errno != ENOENT)
		rv = err_errno(&e, errno, "cannot delete %s", path);
	if (!rv && unlink(build_path(c, path, "old.crt")))
		rv = err_errno(&e, errno, "cannot delete %s", path);
	if (rv)
		return report_failure(c, rv, &e);
	return print_step_result(
		c, "finish",
		"bundle.crt now contains only the new CA. Copy it to every node and "
		"run\n"
		"`quipuctl reload` on each.");
}

/* ---- Listing certificates ---------------------------------------------------------------- */

static const char *find_issuer(const struct cert_file *list, unsigned n, X509 *x)
{
	unsigned i;

	for (i = 0; i < n; i++)
		if (pki_kind_of(list[i].cert) == PKI_CA && list[i].cert != x &&
		    pki_signed_by(x, list[i].cert))
			return list[i].name;
	return pki_signed_by(x, x) ? "itself" : "unknown";
}

int ctl_ca_show(struct ctl *c)
{
	static const char *const kinds[] = { "ca", "node", "gateway", "client" };
	struct cert_file *list = xcalloc(CERTS_MAX, sizeof *list);
	json_t *all = json_array();
	struct err e = { 0 };
	struct table t;
	unsigned n, i;
	int rv = list_certificates(c, list, &n, &e);

	if (rv) {
		json_decref(all);
		free(list);
		return report_failure(c, rv, &e);
	}
	if (!c->json)
		table_init(&t, "file name kind signed_by expires days key");
	for (i = 0; i < n; i++) {
		struct cert_file *entry = &list[i];
		int64_t expires = pki_expiry(entry->cert);
		int64_t days = (expires - (int64_t)time(NULL)) / 86400;
		const char *kind = kinds[pki_kind_of(entry->cert)];
		const char *issuer = find_issuer(list, n, entry->cert);
		time_t at = (time_t)expires;
		char cn[128], date[16];
		struct cert_name parsed;
		struct tm tm;

		pki_name(entry->cert, NID_commonName, cn, sizeof cn);
		if (pki_kind_of(entry->cert) == PKI_CLIENT && cert_name_parse(&parsed, cn))
			kind = cert_kind_name(parsed.kind);
		strftime(date, sizeof date, "%F", gmtime_r(&at, &tm));
		json_array_append_new(all,
				      json_pack("{s:s,s:s,s:s,s:s,s:I,s:I,s:s}", "file",
						entry->name, "name", cn, "kind", kind, "signed_by",
						issuer, "expires", (json_int_t)expires, "days",
						(json_int_t)days, "key", entry->key_status));
		if (c->json)
			continue;
		table_cell(&t, "%s", entry->name);
		table_cell(&t, "%s", cn);
		table_cell(&t, "%s", kind);
		table_cell(&t, "%s", issuer);
		table_cell(&t, "%s", date);
		table_cell(&t, "%" PRId64, days);
		table_cell(&t, "%s", entry->key_status);
	}
	for (i = 0; i < n; i++)
		X509_free(list[i].cert);
	free(list);
	if (c->json)
		return ctl_print_json(json_pack("{s:b,s:o}", "ok", 1, "certificates", all));
	json_decref(all);
	table_print(&t, stdout);
	if (ca_file_exists(c, "next.crt"))
		puts("\nA rotation is in progress. Next step: quipuctl ca rotate switch");
	else if (ca_file_exists(c, "old.crt"))
		puts("\nA rotation is in progress. Next step: quipuctl ca rotate finish");
	return CTL_OK;
}

/* ---- Reloading a running node ------------------------------------------------------------ */

int ctl_reload(struct ctl *c)
{
	json_t *o;
	int rv;

	rv = ctl_call(c, ctl_request("reload"), &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	puts("reloaded the certificates, keys and deny list");
	json_decref(o);
	return CTL_OK;
}
