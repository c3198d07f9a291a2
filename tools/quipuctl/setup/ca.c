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
#include "base/cluster/role.h"
#include "base/crypto/secret.h"
#include "base/rand.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"
#include "tools/quipuctl/setup/ca.h"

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

static struct ca_options opt = { .dir = "./ca" };

static const char *build_path(const struct ca_options *o, char out[PKI_PATH_MAX], const char *name)
{
	snprintf(out, PKI_PATH_MAX, "%s/%s", o->dir, name);
	return out;
}

static bool ca_file_exists(const struct ca_options *o, const char *name)
{
	char path[PKI_PATH_MAX];

	return access(build_path(o, path, name), F_OK) == 0;
}

static int report_failure(const struct ctl *c, int rv, const struct err *e)
{
	return ctl_fail_locally(c,
				rv == ERR_EXISTS    ? "exists" :
				rv == ERR_NOT_FOUND ? "not-found" :
						      "ca",
				e);
}

static int read_ca(const struct ca_options *o, struct pki_pair *ca, struct err *e)
{
	char path[PKI_PATH_MAX];
	int rv;

	*ca = (struct pki_pair){ NULL, NULL };
	rv = pki_read_cert(build_path(o, path, "ca.crt"), &ca->cert, e);
	if (!rv)
		rv = pki_read_key(build_path(o, path, "ca.key"), &ca->key, e);
	if (!rv && X509_check_private_key(ca->cert, ca->key) != 1)
		rv = err_set(e, ERR_CONFIG, "cannot load the CA: %s/ca.key does not match ca.crt",
			     o->dir);
	if (!rv && pki_check_issuer(ca, e))
		rv = err_wrap(e, "cannot sign with %s/ca.crt", o->dir);
	if (rv)
		pki_release(ca);
	return rv;
}

/* Writes the key first, so that a crash never leaves a certificate without a key. */
static int write_pair(const struct ca_options *o, const char *name, const struct pki_pair *p,
		      bool force, struct err *e)
{
	char crt[PKI_PATH_MAX], key[PKI_PATH_MAX], file[128];
	int rv;

	snprintf(file, sizeof file, "%.100s.crt", name);
	build_path(o, crt, file);
	snprintf(file, sizeof file, "%.100s.key", name);
	build_path(o, key, file);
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

static int write_bundle(const struct ca_options *o, const char *other, struct err *e)
{
	X509 *certs[2] = { NULL, NULL };
	char path[PKI_PATH_MAX];
	int rv = pki_read_cert(build_path(o, path, "ca.crt"), &certs[0], e);

	if (!rv && other)
		rv = pki_read_cert(build_path(o, path, other), &certs[1], e);
	if (!rv)
		rv = pki_write_cert(build_path(o, path, "bundle.crt"), certs, other ? 2 : 1, true,
				    e);
	X509_free(certs[0]);
	X509_free(certs[1]);
	return rv;
}

/* ---- Creating the CA and issuing certificates -------------------------------------------- */

int ca_create(const struct ca_options *o, const char *cluster, struct err *e)
{
	struct pki_pair ca;
	int rv;

	if (mkdir(o->dir, 0700) && errno != EEXIST)
		return err_errno(e, errno, "cannot create directory %s", o->dir);
	if (ca_file_exists(o, "next.crt") || ca_file_exists(o, "old.crt"))
		return err_set(e, ERR_EXISTS,
			       "cannot create a CA in %s: a rotation is in progress (see "
			       "quipuctl ca show)",
			       o->dir);
	generate_ca(&ca, cluster, o->days ? o->days : CA_DAYS);
	rv = write_pair(o, "ca", &ca, o->force, e);
	pki_release(&ca);
	return rv ? rv : write_bundle(o, NULL, e);
}

static int ctl_ca_init(struct ctl *c)
{
	struct err e = { 0 };

	if (!pki_cluster_name_valid(c->args[0]))
		return cli_usage_error(
			"invalid CLUSTER: expected at most %d letters, digits and dashes",
			PKI_CLUSTER_MAX);
	if (ca_create(&opt, c->args[0], &e))
		return report_failure(c, e.code, &e);
	if (c->json)
		return ctl_print_json(json_pack("{s:b,s:s}", "ok", 1, "dir", opt.dir));
	printf("Created %s/ca.key for cluster %s. Do not store it on a node.\n"
	       "Copy %s/bundle.crt to every node and set tls.ca to it.\n",
	       opt.dir, c->args[0], opt.dir);
	return CTL_OK;
}

int ca_name_member(struct ca_leaf *out, enum cert_kind kind, const char *label, unsigned roles,
		   const char *cluster, struct err *e)
{
	const char *prefix = cert_kind_name(kind);
	struct cert_name name = { .kind = kind, .roles = roles };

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
	snprintf(name.label, sizeof name.label, "%s", label);
	snprintf(name.cluster, sizeof name.cluster, "%s", cluster);
	if (!cert_name_format(out->cn, &name) || !pki_san_add(out->san, sizeof out->san, out->cn))
		return err_set(
			e, ERR_INVALID,
			"cannot issue %s for cluster %s: the name is longer than %d characters",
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

static unsigned leaf_days(const struct ca_options *o)
{
	return o->days ? o->days : LEAF_DAYS;
}

int ca_issue(const struct ca_options *o, const struct ca_leaf *leaf, struct err *e)
{
	char cluster[PKI_CLUSTER_MAX + 1];
	struct pki_pair ca, pair;
	int64_t ca_days;
	int rv = read_ca(o, &ca, e);

	if (rv)
		return rv;
	pki_name(ca.cert, NID_organizationName, cluster, sizeof cluster);
	ca_days = (pki_expiry(ca.cert) - (int64_t)time(NULL)) / 86400;
	if ((int64_t)leaf_days(o) > ca_days) {
		rv = err_set(e, ERR_CONFIG,
			     "cannot issue the certificate: the CA expires in %" PRId64
			     " days; reduce --days or run quipuctl ca rotate begin",
			     ca_days);
	} else {
		pki_generate(&pair, leaf->kind, cluster, leaf->cn, leaf->san, leaf_days(o), &ca);
		rv = write_pair(o, leaf->file, &pair, o->force, e);
		pki_release(&pair);
	}
	pki_release(&ca);
	return rv;
}

static int issue_and_report(const struct ctl *c, const struct ca_leaf *leaf)
{
	struct err e = { 0 };
	int rv = ca_issue(&opt, leaf, &e);

	if (rv)
		return report_failure(c, rv, &e);
	if (c->json)
		return ctl_print_json(
			json_pack("{s:b,s:s,s:s}", "ok", 1, "name", leaf->cn, "file", leaf->file));
	printf("wrote %s/%s.crt and its key for %s, valid for %u days\n", opt.dir, leaf->file,
	       leaf->cn, leaf_days(&opt));
	return CTL_OK;
}

static int issue_member(const struct ctl *c, enum cert_kind kind, const char *label, unsigned roles)
{
	char cluster[PKI_CLUSTER_MAX + 1];
	struct err e = { 0 };
	struct ca_leaf leaf;
	struct pki_pair ca;
	int rv = read_ca(&opt, &ca, &e);

	if (rv)
		return report_failure(c, rv, &e);
	pki_name(ca.cert, NID_organizationName, cluster, sizeof cluster);
	pki_release(&ca);
	if (ca_name_member(&leaf, kind, label, roles, cluster, &e))
		return cli_usage_error("%s", e.msg);
	return issue_and_report(c, &leaf);
}

static int ctl_ca_issue_node(struct ctl *c)
{
	char label[24];
	uint64_t id;

	if (!ctl_parse_number("NODE", c->args[0], 1, NODE_ID_MAX, &id))
		return CTL_USAGE;
	snprintf(label, sizeof label, "%" PRIu64, id);
	return issue_member(c, CERT_NODE, label, 0);
}

static int ctl_ca_issue_worker(struct ctl *c)
{
	unsigned roles = roles_parse(c->args[1]);

	if (!roles || roles & ~WORKER_ROLES)
		return cli_usage_error("invalid ROLES: expected a list of gateway, push and media");
	return issue_member(c, CERT_WORKER, c->args[0], roles);
}

static int ctl_ca_issue_admin(struct ctl *c)
{
	return issue_member(c, CERT_ADMIN, c->args[0], 0);
}

static int ctl_ca_issue_viewer(struct ctl *c)
{
	return issue_member(c, CERT_VIEWER, c->args[0], 0);
}

static int ctl_ca_issue_gateway(struct ctl *c)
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

static int ctl_ca_rotate_begin(struct ctl *c)
{
	char cluster[PKI_CLUSTER_MAX + 1];
	struct pki_pair ca, next;
	struct err e = { 0 };
	int rv = read_ca(&opt, &ca, &e);

	if (rv)
		return report_failure(c, rv, &e);
	pki_name(ca.cert, NID_organizationName, cluster, sizeof cluster);
	pki_release(&ca);
	if (ca_file_exists(&opt, "old.crt")) {
		err_set(&e, ERR_EXISTS,
			"cannot begin a rotation: the previous one is not finished; "
			"run quipuctl ca rotate finish");
		return report_failure(c, e.code, &e);
	}
	if (!ca_file_exists(&opt, "next.crt")) { /* an interrupted run may have created it */
		generate_ca(&next, cluster, opt.days ? opt.days : CA_DAYS);
		rv = write_pair(&opt, "next", &next, true, &e);
		pki_release(&next);
	}
	if (!rv)
		rv = write_bundle(&opt, "next.crt", &e);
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
static int promote_next_file(const struct ca_options *o, const char *suffix, struct err *e)
{
	char ca[PKI_PATH_MAX], old[PKI_PATH_MAX], next[PKI_PATH_MAX], file[16];

	snprintf(file, sizeof file, "ca.%s", suffix);
	build_path(o, ca, file);
	snprintf(file, sizeof file, "old.%s", suffix);
	build_path(o, old, file);
	snprintf(file, sizeof file, "next.%s", suffix);
	build_path(o, next, file);
	if (access(next, F_OK))
		return 0;
	if ((access(old, F_OK) && rename(ca, old)) || rename(next, ca))
		return err_errno(e, errno, "cannot replace %s with the new CA's file", ca);
	return 0;
}

static int ctl_ca_rotate_switch(struct ctl *c)
{
	struct err e = { 0 };
	int rv;

	if (!ca_file_exists(&opt, "next.crt") && !ca_file_exists(&opt, "old.crt")) {
		err_set(&e, ERR_NOT_FOUND,
			"cannot switch CAs: no rotation is in progress; run quipuctl "
			"ca rotate begin");
		return report_failure(c, e.code, &e);
	}
	/* Rename next.crt last: its presence shows that the switch is incomplete. */
	rv = promote_next_file(&opt, "key", &e);
	if (!rv)
		rv = promote_next_file(&opt, "crt", &e);
	if (!rv)
		rv = write_bundle(&opt, "old.crt", &e);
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

static void check_key(const struct ca_options *o, struct cert_file *entry)
{
	char path[PKI_PATH_MAX], file[64];
	EVP_PKEY *key = NULL;
	struct stat st;
	struct err e;

	snprintf(file, sizeof file, "%.*s.key", (int)strlen(entry->name) - 4, entry->name);
	if (stat(build_path(o, path, file), &st))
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
static int list_certificates(const struct ca_options *o, struct cert_file *list, unsigned *n,
			     struct err *e)
{
	DIR *d = opendir(o->dir);
	struct dirent *de;

	*n = 0;
	if (!d)
		return err_errno(e, errno, "cannot read directory %s", o->dir);
	while (*n < CERTS_MAX && (de = readdir(d))) {
		size_t k = strlen(de->d_name);
		char path[PKI_PATH_MAX];
		struct cert_file *entry = &list[*n];
		struct err ignored;

		if (k < 5 || k >= sizeof entry->name || strcmp(de->d_name + k - 4, ".crt") != 0 ||
		    strcmp(de->d_name, "bundle.crt") == 0)
			continue;
		snprintf(entry->name, sizeof entry->name, "%.63s", de->d_name);
		if (pki_read_cert(build_path(o, path, entry->name), &entry->cert, &ignored))
			continue;
		check_key(o, entry);
		++*n;
	}
	closedir(d);
	qsort(list, *n, sizeof *list, compare_by_name);
	return 0;
}

static int ctl_ca_rotate_finish(struct ctl *c)
{
	struct cert_file *list = xcalloc(CERTS_MAX, sizeof *list);
	struct err e = { 0 };
	X509 *ca = NULL;
	unsigned n = 0, i;
	char path[PKI_PATH_MAX];
	int rv = 0;

	if (!ca_file_exists(&opt, "old.crt") || ca_file_exists(&opt, "next.crt"))
		rv = err_set(&e, ERR_NOT_FOUND,
			     "cannot finish the rotation: run the begin and switch steps "
			     "first");
	if (!rv)
		rv = pki_read_cert(build_path(&opt, path, "ca.crt"), &ca, &e);
	if (!rv)
		rv = list_certificates(&opt, list, &n, &e);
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
		rv = write_bundle(&opt, NULL, &e);
	if (!rv && unlink(build_path(&opt, path, "old.key")) && errno != ENOENT)
		rv = err_errno(&e, errno, "cannot delete %s", path);
	if (!rv && unlink(build_path(&opt, path, "old.crt")))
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

static int ctl_ca_show(struct ctl *c)
{
	static const char *const kinds[] = { "ca", "node", "gateway", "client" };
	struct cert_file *list = xcalloc(CERTS_MAX, sizeof *list);
	json_t *all = json_array();
	struct err e = { 0 };
	struct table t;
	unsigned n, i;
	int rv = list_certificates(&opt, list, &n, &e);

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
	if (ca_file_exists(&opt, "next.crt"))
		puts("\nA rotation is in progress. Next step: quipuctl ca rotate switch");
	else if (ca_file_exists(&opt, "old.crt"))
		puts("\nA rotation is in progress. Next step: quipuctl ca rotate finish");
	return CTL_OK;
}

/* ---- Command line --------------------------------------------------------------------------- */

#define CA_DIR_MAX (PKI_PATH_MAX - 128) /* leaves room for a file name */

static int set_ca_dir(void *settings, const char *dir, struct err *e)
{
	struct ca_options *o = settings;

	if (strlen(dir) > CA_DIR_MAX)
		return err_set(e, ERR_INVALID, "the path is longer than %d bytes", CA_DIR_MAX);
	o->dir = dir;
	return 0;
}

static const struct cli_option option_table[] = {
	{ "dir", 0, "DIR", "Directory of the CA (default: ./ca).", CLI_CUSTOM(set_ca_dir) },
	{ "days", 0, "N", "Validity in days (default: 3650 for a CA, 365 for other certificates).",
	  CLI_NUMBER(struct ca_options, days, 1, 36500) },
	{ "force", 0, NULL, "Overwrite an existing key and certificate.",
	  CLI_FLAG(struct ca_options, force), .id = "overwrite" },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "ca", "", "Manage the cluster's private certificate authority",
	  .description = "These commands work on local files and do not need a running node." },
	{ "ca init", "CLUSTER", "Create a certificate authority", RUN_ON(CTL_NO_NODE, ctl_ca_init),
	  .options = "dir days overwrite",
	  .description = "Writes the CA's certificate and key (ca.crt, ca.key) and the trust "
			 "bundle for the nodes (bundle.crt) to the --dir directory. CLUSTER "
			 "must match the node.cluster setting of the nodes.",
	  .example = "quipuctl ca init production" },
	{ "ca issue", "", "Issue a certificate and its private key", .handler = NULL },
	{ "ca issue node", "NODE", "Issue a certificate for connections between nodes",
	  RUN_ON(CTL_NO_NODE, ctl_ca_issue_node), .options = "dir days overwrite",
	  .description = "Writes node-NODE.crt and node-NODE.key to the --dir directory, "
			 "signed by the CA that \"quipuctl ca init\" created there.\n" ABOUT_NODE,
	  .example = "quipuctl ca issue node 1" },
	{ "ca issue worker", "NAME ROLES", "Issue a certificate for processes without the log role",
	  RUN_ON(CTL_NO_NODE, ctl_ca_issue_worker), .options = "dir days overwrite",
	  .description =
		  "Writes worker-NAME.crt and worker-NAME.key to the --dir directory. ROLES "
		  "is a comma-separated list of gateway, push and media. The nodes allow the "
		  "holder only what those roles need. Many processes may share the files.",
	  .example = "quipuctl ca issue worker edge gateway,media" },
	{ "ca issue admin", "NAME", "Issue a certificate for remote administration",
	  RUN_ON(CTL_NO_NODE, ctl_ca_issue_admin), .options = "dir days overwrite",
	  .description = "Writes admin-NAME.crt and admin-NAME.key to the --dir directory, for "
			 "\"quipuctl context add\". Their holder may run every command.",
	  .example = "quipuctl ca issue admin alice --days 90" },
	{ "ca issue viewer", "NAME", "Issue a certificate for read-only remote access",
	  RUN_ON(CTL_NO_NODE, ctl_ca_issue_viewer), .options = "dir days overwrite",
	  .description = "Writes viewer-NAME.crt and viewer-NAME.key to the --dir directory, for "
			 "\"quipuctl context add\". Their holder can see the state of the cluster, "
			 "but no secrets and no data about users.",
	  .example = "quipuctl ca issue viewer oncall" },
	{ "ca issue gateway", "HOST...", "Issue the server certificate that clients verify",
	  RUN_ON(CTL_NO_NODE, ctl_ca_issue_gateway), .options = "dir days overwrite",
	  .description = "Each HOST is a host name or an IP address to which clients connect. "
			 "Writes gateway.crt and gateway.key to the --dir directory.",
	  .example = "quipuctl ca issue gateway chat.example.org 192.0.2.10" },
	{ "ca rotate", "", "Replace the CA without downtime",
	  .description = "Run \"begin\", \"switch\" and \"finish\" in that order. Each step "
			 "prints which files to distribute before the next one." },
	{ "ca rotate begin", "", "Create a new CA and add it to the trust bundle",
	  RUN_ON(CTL_NO_NODE, ctl_ca_rotate_begin), .options = "dir days",
	  .description = "This is step 1 of 3 in replacing the CA. Afterwards, copy bundle.crt "
			 "to every node, run \"quipuctl reload\" on each, and continue with "
			 "\"quipuctl ca rotate switch\".",
	  .example = "quipuctl ca rotate begin" },
	{ "ca rotate switch", "", "Start signing certificates with the new CA",
	  RUN_ON(CTL_NO_NODE, ctl_ca_rotate_switch), .options = "dir",
	  .description = "This is step 2 of 3 in replacing the CA, after \"quipuctl ca rotate "
			 "begin\". Afterwards, reissue and install every certificate, run "
			 "\"quipuctl reload\" on each node, and continue with \"quipuctl ca "
			 "rotate finish\".",
	  .example = "quipuctl ca rotate switch" },
	{ "ca rotate finish", "", "Remove the old CA from the trust bundle",
	  RUN_ON(CTL_NO_NODE, ctl_ca_rotate_finish), .options = "dir",
	  .description = "This is the last step in replacing the CA. It fails if a certificate "
			 "in the --dir directory is still signed by the old CA. Afterwards, "
			 "copy bundle.crt to every node and run \"quipuctl reload\" on each.",
	  .example = "quipuctl ca rotate finish" },
	{ "ca show", "", "List the certificates and their expiry dates",
	  RUN_ON(CTL_NO_NODE, ctl_ca_show), .options = "dir", .example = "quipuctl ca show" },
	{ 0 },
};

const struct ctl_module ctl_ca_module = { command_table, option_table, &opt };
