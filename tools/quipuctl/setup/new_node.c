/* Generates the files of a new node, or of a node that moves to another address. Its host directory
 * is derived from an existing one, the model, so that it has the settings and keys that the
 * operator has added since `cluster init`. The model of a node that moves is its own directory. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/os/addr.h"
#include "base/os/file.h"
#include "base/server/conf.h"
#include "tools/quipuctl/common/context_store.h"
#include "tools/quipuctl/common/ctl.h"
#include "tools/quipuctl/setup/ca.h"
#include "tools/quipuctl/setup/files.h"
#include "tools/quipuctl/setup/new_node.h"

#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <openssl/x509v3.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define RETIRED_DIR "retired"

struct job {
	const struct new_node *node;
	struct addr address;	  /* node->address */
	char model[NAME_MAX + 1]; /* the name of the model's directory, or empty */
	struct conf model_conf;
	const char *old_address; /* of a node that moves, in model_conf; NULL for a new node */
	struct buf model_text, conf_text; /* the two files quipud.conf */
	struct ca_leaf cert;
	struct ca_leaf gateway; /* its `file` is empty if the model's certificate is copied */
	struct buf *next_steps;
};

/* Formats a path below the cluster's directory. Returns `out`. */
__attribute__((format(printf, 3, 4))) static const char *path_in(char out[PATH_MAX],
								 const struct job *job,
								 const char *fmt, ...)
{
	int n = snprintf(out, PATH_MAX, "%.*s/", PKI_PATH_MAX, job->node->dir);
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(out + n, (size_t)(PATH_MAX - n), fmt, ap);
	va_end(ap);
	return out;
}

/* ---- Host directories -------------------------------------------------------------------- */

struct host {
	const char *name;
	struct conf conf;
	struct buf text; /* of quipud.conf, with a NUL */
};

typedef int host_fn(struct job *job, struct host *host, struct err *e);

static bool is_host(const struct job *job, const char *name)
{
	char path[PATH_MAX];

	return *name != '.' && access(path_in(path, job, "%s/quipud.conf", name), F_OK) == 0;
}

static int visit_host(struct job *job, const char *name, host_fn *fn, struct err *e)
{
	struct host *host = xcalloc(1, sizeof *host);
	char path[PATH_MAX];
	int rv = file_read_all(path_in(path, job, "%s/quipud.conf", name), SETUP_FILE_MAX,
			       &host->text, e);

	host->name = name;
	conf_init(&host->conf);
	if (!rv)
		rv = conf_parse(&host->conf, (const char *)host->text.data, host->text.len, path,
				e);
	buf_u8(&host->text, 0);
	if (!rv)
		rv = fn(job, host, e);
	buf_release(&host->text);
	free(host);
	return rv;
}

static int for_each_host(struct job *job, host_fn *fn, struct err *e)
{
	const struct dirent *entry;
	DIR *d = opendir(job->node->dir);
	int rv = 0;

	if (!d)
		return err_errno(e, errno, "cannot open directory %s", job->node->dir);
	while (!rv && (entry = readdir(d)))
		if (is_host(job, entry->d_name))
			rv = visit_host(job, entry->d_name, fn, e);
	closedir(d);
	return rv;
}

/* ---- The model --------------------------------------------------------------------------- */

static bool is_member(const struct job *job, uint64_t id)
{
	const json_t *member;
	size_t i;

	json_array_foreach(job->node->members, i, member)
		if (ctl_uint(member, "id") == id)
			return true;
	return false;
}

/* The files of a node that has left the cluster may be obsolete. */
static uint64_t model_rank(const struct job *job, const struct conf *conf)
{
	return conf->node.id + (is_member(job, conf->node.id) ? 0 : NODE_ID_LIMIT);
}

static void set_model(struct job *job, const struct host *host)
{
	snprintf(job->model, sizeof job->model, "%s", host->name);
	job->model_conf = host->conf;
	buf_clear(&job->model_text);
	buf_put(&job->model_text, host->text.data, host->text.len);
}

/* Also checks that the new node's directory is free, or belongs to a node that has left. */
static int consider_model(struct job *job, struct host *host, struct err *e)
{
	const struct conf *conf = &host->conf;
	bool is_node = conf_has_role(conf, ROLE_LOG),
	     is_same = !strcmp(host->name, job->address.host);

	if (is_same && !is_node)
		return err_set(e, ERR_EXISTS, "%s/%s belongs to a worker; move it away",
			       job->node->dir, host->name);
	if (is_same && is_member(job, conf->node.id))
		return err_set(e, ERR_EXISTS,
			       "%s/%s belongs to node %" PRIu64 "; if its machine was replaced, "
			       "install that directory, and run `quipuctl node replace %" PRIu64
			       "` instead",
			       job->node->dir, host->name, conf->node.id, conf->node.id);
	if (is_node && (!*job->model || model_rank(job, conf) < model_rank(job, &job->model_conf)))
		set_model(job, host);
	return 0;
}

/* Moves the directory of a former node away if the new one takes its host or its ID. */
static int retire_predecessor(struct job *job, struct host *host, struct err *e)
{
	char from[PATH_MAX], to[PATH_MAX];

	if (!conf_has_role(&host->conf, ROLE_LOG) ||
	    (strcmp(host->name, job->address.host) && host->conf.node.id != job->node->id))
		return 0;
	path_in(from, job, "%s", host->name);
	mkdir(path_in(to, job, RETIRED_DIR), 0700);
	path_in(to, job, RETIRED_DIR "/%s-XXXXXX", host->name);
	if (!mkdtemp(to) || rename(from, to))
		return err_errno(e, errno, "cannot move %s to %s", from, to);
	if (!strcmp(job->model, host->name))
		snprintf(job->model, sizeof job->model, RETIRED_DIR "%s", strrchr(to, '/'));
	buf_printf(job->next_steps, "The files of the former node %" PRIu64 " are now in %s.\n",
		   host->conf.node.id, to);
	return 0;
}

/* ---- quipud.conf ------------------------------------------------------------------------- */

static void put_identity(struct job *job)
{
	buf_printf(&job->conf_text, "id = %u\njoin = yes\n", job->node->id);
	if (job->node->rack)
		buf_printf(&job->conf_text, "rack = %s\n", job->node->rack);
}

static void put_peers(struct job *job)
{
	const json_t *member;
	unsigned listed = 1;
	size_t i;

	json_array_foreach(job->node->members, i, member)
		if (*ctl_string(member, "address") && strcmp(ctl_string(member, "state"), "gone") &&
		    listed++ < CONF_PEERS_MAX)
			buf_printf(&job->conf_text, "%" PRIu64 " = %s\n", ctl_uint(member, "id"),
				   ctl_string(member, "address"));
	buf_printf(&job->conf_text, "%u = %s\n", job->node->id, job->node->address);
}

/* The admin port keeps its distance from the peer port, from which other nodes derive it. */
static void put_own_address(struct job *job, const char *section, const char *key,
			    const struct addr *old)
{
	const char *model_address = conf_peer_addr(&job->model_conf, job->model_conf.node.id);
	unsigned port = old->port;
	struct addr peer;
	char *text;

	if (!strcmp(section, "peers"))
		port = job->address.port;
	else if (!strcmp(section, "admin") && model_address &&
		 !addr_parse(&peer, model_address, NULL))
		port += job->address.port - peer.port;
	text = setup_join_address(strcmp(old->host, job->model) ? old->host : job->address.host,
				  port);
	buf_printf(&job->conf_text, "%s = %s\n", key, text);
	free(text);
}

/* Copies a line, with the moving node's new peer address in place of the old one. */
static void put_with_new_address(const struct job *job, struct buf *out, const char *line)
{
	while (*line) {
		size_t n = max_u64(strcspn(line, " \t=,"), 1);

		if (n == strlen(job->old_address) && !memcmp(line, job->old_address, n))
			buf_puts(out, job->node->address);
		else
			buf_put(out, line, n);
		line += n;
	}
	buf_u8(out, '\n');
}

/* Copies one line of the model, with the new host in its own addresses and directory. */
static void put_line(struct job *job, const char *section, const char *line)
{
	char key[64] = "", value[PATH_MAX] = "", *model_dir = xasprintf("/%s/", job->model);
	const char *dir;
	struct addr address;

	sscanf(line, " %63[a-z0-9_] = %4095s", key, value);
	dir = *value == '/' ? strstr(line, model_dir) : NULL;
	if ((!strcmp(key, "listen") || !strcmp(key, "advertise")) &&
	    !addr_parse(&address, value, NULL))
		put_own_address(job, section, key, &address);
	else if (dir)
		buf_printf(&job->conf_text, "%.*s/%s/%s\n", (int)(dir - line), line,
			   job->address.host, dir + strlen(model_dir));
	else if (job->old_address)
		put_with_new_address(job, &job->conf_text, line);
	else if (!strcmp(section, "node") ?
			 strcmp(key, "id") && strcmp(key, "join") && strcmp(key, "rack") :
			 strcmp(section, "peers") ||
				 !conf_peer_addr(&job->model_conf, strtoull(key, NULL, 10)))
		buf_printf(&job->conf_text, "%s\n", line);
	free(model_dir);
}

static int plan_conf(struct job *job, struct err *e)
{
	char section[64] = "", *rest = (char *)job->model_text.data, *line;
	struct conf *conf = xmalloc(sizeof *conf);
	/* A node that moves keeps its identity and its peers. */
	bool has_identity = job->old_address != NULL, has_peers = has_identity;
	int rv;

	while ((line = strsep(&rest, "\n")) && (rest || *line)) {
		sscanf(line, " [%63[a-z_]]", section);
		put_line(job, section, line);
		if (!has_identity && (has_identity = !strcmp(section, "node")))
			put_identity(job);
		if (!has_peers && (has_peers = !strcmp(section, "peers")))
			put_peers(job);
	}
	conf_init(conf);
	rv = conf_parse(conf, (const char *)job->conf_text.data, job->conf_text.len, "quipud.conf",
			e);
	if (!rv)
		rv = conf_check(conf, e);
	free(conf);
	return rv ? err_wrap(e, "invalid configuration for %s", job->address.host) : 0;
}

/* ---- Certificates ------------------------------------------------------------------------ */

/* Formats a DNS name or an IP address. Returns false for any other kind of name. */
static bool name_text(const GENERAL_NAME *name, char out[ADDR_HOST_MAX])
{
	int type;
	const ASN1_STRING *value = GENERAL_NAME_get0_value(name, &type);

	if (type == GEN_DNS)
		snprintf(out, ADDR_HOST_MAX, "%.*s", ASN1_STRING_length(value),
			 ASN1_STRING_get0_data(value));
	else if (type == GEN_IPADD &&
		 (ASN1_STRING_length(value) == 4 || ASN1_STRING_length(value) == 16))
		inet_ntop(ASN1_STRING_length(value) == 4 ? AF_INET : AF_INET6,
			  ASN1_STRING_get0_data(value), out, ADDR_HOST_MAX);
	else
		return false;
	return true;
}

/* Keeps the names of the model's certificate that belong to no host, such as a load balancer's. */
static int name_gateway(struct job *job, X509 *model, struct err *e)
{
	GENERAL_NAMES *old = X509_get_ext_d2i(model, NID_subject_alt_name, NULL, NULL);
	char texts[PKI_NAMES_MAX][ADDR_HOST_MAX];
	const char *names[PKI_NAMES_MAX] = { job->address.host };
	unsigned n = 1;
	int rv;

	for (int i = 0; i < sk_GENERAL_NAME_num(old) && n < PKI_NAMES_MAX; i++) {
		names[n] = texts[n];
		n += name_text(sk_GENERAL_NAME_value(old, i), texts[n]) && !is_host(job, texts[n]);
	}
	GENERAL_NAMES_free(old);
	rv = ca_name_gateway(&job->gateway, names, n, e);
	snprintf(job->gateway.file, sizeof job->gateway.file, "gateway-%u", job->node->id);
	return rv;
}

static int plan_gateway_certificate(struct job *job, struct err *e)
{
	const char *host = job->address.host;
	char path[PATH_MAX], issuer[PKI_CLUSTER_MAX + 1] = "";
	X509 *cert;
	int rv = pki_read_cert(path_in(path, job, "%s/gateway.crt", job->model), &cert, e);

	if (rv)
		return rv == ERR_NOT_FOUND ? 0 : rv;
	X509_NAME_get_text_by_NID(X509_get_issuer_name(cert), NID_organizationName, issuer,
				  sizeof issuer);
	if (strcmp(issuer, job->model_conf.node.cluster) == 0)
		rv = name_gateway(job, cert, e);
	else if (X509_check_host(cert, host, 0, 0, NULL) != 1 &&
		 X509_check_ip_asc(cert, host, 0) != 1)
		buf_printf(job->next_steps,
			   "gateway.crt is from another CA and does not cover %s. Replace it if "
			   "clients connect to this host directly.\n",
			   host);
	X509_free(cert);
	return rv;
}

static int issue_certificates(const struct job *job, struct err *e)
{
	char dir[PATH_MAX];
	const struct ca_options ca = { .dir = path_in(dir, job, "pki"), .force = true };
	int rv = *job->cert.file ? ca_issue(&ca, &job->cert, e) : 0;

	return rv || !*job->gateway.file ? rv : ca_issue(&ca, &job->gateway, e);
}

/* ---- Writing ----------------------------------------------------------------------------- */

/* Copies a certificate and its key from pki/ to DIR/NAME.crt and DIR/NAME.key, replacing those of
 * an earlier node with the same ID. */
static int copy_pair(const struct job *job, const struct ca_leaf *leaf, const char *dir,
		     const char *name, struct err *e)
{
	char from[PATH_MAX], to[PATH_MAX];
	int rv = 0;

	for (unsigned i = 0; !rv && i < 2; i++) {
		const char *suffix = i ? "key" : "crt";

		unlink(path_in(to, job, "%s/%s.%s", dir, name, suffix));
		rv = setup_copy_file(path_in(from, job, "pki/%s.%s", leaf->file, suffix), to, e);
	}
	return rv;
}

/* Copies the model's files in `subdir` that the new host does not have yet. */
static int copy_other_files(const struct job *job, const char *subdir, struct err *e)
{
	char from[PATH_MAX], to[PATH_MAX];
	DIR *d = opendir(path_in(from, job, "%s/%s", job->model, subdir));
	const struct dirent *entry;
	struct stat st;
	int rv = 0;

	if (!d)
		return err_errno(e, errno, "cannot open directory %s", from);
	while (!rv && (entry = readdir(d))) {
		path_in(from, job, "%s/%s/%s", job->model, subdir, entry->d_name);
		path_in(to, job, "%s/%s/%s", job->address.host, subdir, entry->d_name);
		if (stat(from, &st) == 0 && S_ISREG(st.st_mode) && access(to, F_OK) != 0)
			rv = setup_copy_file(from, to, e);
	}
	closedir(d);
	return rv;
}

static int write_host(const struct job *job, struct err *e)
{
	const char *host = job->address.host;
	char from[PATH_MAX], to[PATH_MAX];
	int rv = setup_make_dir(path_in(to, job, "%s/keys", host), e);

	if (!rv)
		rv = setup_write_file(path_in(to, job, "%s/quipud.conf", host), job->conf_text.data,
				      job->conf_text.len, e);
	if (!rv)
		rv = copy_pair(job, &job->cert, host, "node", e);
	if (!rv && *job->gateway.file)
		rv = copy_pair(job, &job->gateway, host, "gateway", e);
	if (!rv)
		rv = setup_copy_file(path_in(from, job, "pki/bundle.crt"),
				     path_in(to, job, "%s/bundle.crt", host), e);
	if (!rv)
		rv = setup_copy_file(path_in(from, job, "secrets/cosign-%u.key", job->node->id),
				     path_in(to, job, "%s/keys/cosign.key", host), e);
	if (!rv)
		rv = copy_other_files(job, ".", e);
	return rv ? rv : copy_other_files(job, "keys", e);
}

static int parse_address(struct job *job, struct err *e)
{
	char san[2 * ADDR_HOST_MAX] = "";

	if (addr_parse(&job->address, job->node->address, e))
		return e->code;
	if (!pki_san_add(san, sizeof san, job->address.host))
		return err_set(e, ERR_INVALID,
			       "invalid host \"%s\": expected a host name or an IP address",
			       job->address.host);
	return 0;
}

static bool cluster_has_racks(const struct job *job)
{
	const json_t *member;
	size_t i;

	json_array_foreach(job->node->members, i, member)
		if (*ctl_string(member, "rack"))
			return true;
	return false;
}

static int make_plan(struct job *job, struct err *e)
{
	char id[16], path[PATH_MAX], cluster[PKI_CLUSTER_MAX + 1];
	X509 *ca;

	snprintf(id, sizeof id, "%u", job->node->id);
	if (parse_address(job, e) || pki_read_cert(path_in(path, job, "pki/bundle.crt"), &ca, e))
		return e->code;
	pki_name(ca, NID_organizationName, cluster, sizeof cluster);
	X509_free(ca);
	if (strcmp(cluster, job->node->cluster) != 0)
		return err_set(e, ERR_CONFIG, "%s belongs to the cluster %s, not to %s",
			       job->node->dir, cluster, job->node->cluster);
	if (ca_name_member(&job->cert, CERT_NODE, id, 0, cluster, e) ||
	    for_each_host(job, consider_model, e))
		return e->code;
	if (*job->model && !job->node->rack && cluster_has_racks(job))
		return err_set(e, ERR_INVALID, "the other nodes have racks, so --rack is required");
	if (!*job->model && job->node->rack)
		return err_set(e, ERR_INVALID,
			       "%s has no configuration files to which --rack could apply",
			       job->node->dir);
	if (*job->model && (plan_conf(job, e) || plan_gateway_certificate(job, e)))
		return e->code;
	return 0;
}

static int execute_plan(struct job *job, struct err *e)
{
	char path[PATH_MAX];
	int rv = for_each_host(job, retire_predecessor, e);

	if (!rv && *job->model)
		rv = setup_make_dir(path_in(path, job, "%s", job->address.host), e);
	if (!rv)
		rv = issue_certificates(job, e);
	if (!rv)
		rv = copy_pair(job, &job->cert, "secrets", job->cert.file, e);
	if (!rv)
		rv = setup_generate_key(path_in(path, job, "secrets/cosign-%u.key", job->node->id),
					e);
	return rv || !*job->model ? rv : write_host(job, e);
}

static void put_next_steps(const struct job *job)
{
	const char *dir = job->node->dir, *host = job->address.host;

	if (!*job->model)
		buf_printf(job->next_steps,
			   "Its keys are in %s/secrets. Deploy them, and start it.", dir);
	else if (strncmp(job->model_conf.tls.cert, SETUP_CONFIG_DIR "/", sizeof SETUP_CONFIG_DIR))
		buf_printf(job->next_steps, "Start it:\n\n  quipud --config %s/%s/quipud.conf &",
			   dir, host);
	else
		buf_printf(job->next_steps,
			   "Install and start it over SSH:\n\n  quipu-install-host %s/%s%s", dir,
			   host, job->old_address ? "" : " quipu_*.deb");
}

/* ---- Changing an address ----------------------------------------------------------------- */

static int find_own_directory(struct job *job, struct host *host, struct err *e)
{
	if (!conf_has_role(&host->conf, ROLE_LOG) || host->conf.node.id != job->node->id)
		return 0;
	if (*job->model)
		return err_set(e, ERR_CONFIG, "%s has two directories for it, %s and %s",
			       job->node->dir, job->model, host->name);
	set_model(job, host);
	return 0;
}

/* The data of a node that runs in place is in the directory that is renamed. */
static bool runs_in_place(const struct job *job)
{
	char path[PATH_MAX];
	int fd = open(path_in(path, job, "%s/data/lock", job->model), O_RDONLY | O_CLOEXEC);
	bool locked = fd >= 0 && flock(fd, LOCK_SH | LOCK_NB) < 0;

	if (fd >= 0)
		close(fd);
	return locked;
}

static int plan_move(struct job *job, struct err *e)
{
	char path[PATH_MAX];

	if (parse_address(job, e) || for_each_host(job, find_own_directory, e))
		return e->code;
	job->old_address = *job->model ? conf_peer_addr(&job->model_conf, job->node->id) : NULL;
	if (!job->old_address)
		return err_set(e, ERR_NOT_FOUND, "%s has no quipud.conf with its address",
			       job->node->dir);
	if (plan_conf(job, e))
		return e->code;
	if (!strcmp(job->model, job->address.host))
		return 0;
	if (access(path_in(path, job, "%s", job->address.host), F_OK) == 0)
		return err_set(e, ERR_EXISTS, "%s already exists; move it away", path);
	if (runs_in_place(job))
		return err_set(e, ERR_LOCKED, "it is running in %s/%s; stop it first",
			       job->node->dir, job->model);
	return plan_gateway_certificate(job, e);
}

static int replace_conf(const struct job *job, const char *host, const struct buf *text,
			struct err *e)
{
	char path[PATH_MAX];
	struct stat st;

	if (stat(path_in(path, job, "%s/quipud.conf", host), &st))
		return err_errno(e, errno, "cannot read %s", path);
	return file_write_atomic(path, ".new", text->data, text->len, st.st_mode & 0777,
				 FILE_EXACT_MODE, e);
}

/* The other hosts need the new address only if all nodes move, or for a restore. */
static int update_other_host(struct job *job, struct host *host, struct err *e)
{
	char *rest = (char *)host->text.data, *line;
	struct buf text = BUF_INIT;
	int rv;

	if (!strcmp(host->name, job->model) || !strstr(rest, job->old_address))
		return 0;
	while ((line = strsep(&rest, "\n")) && (rest || *line))
		put_with_new_address(job, &text, line);
	rv = replace_conf(job, host->name, &text, e);
	buf_release(&text);
	return rv;
}

/* Discovery would find the node, but not if all nodes move. */
static int update_context(const struct job *job, struct err *e)
{
	struct addr old, admin, saved;
	json_t *context, *addresses, *item;
	int rv = context_load(&context, job->node->context, e);
	size_t i;

	if (rv || !context || addr_parse(&old, job->old_address, NULL) ||
	    addr_parse(&admin, job->model_conf.admin.listen, NULL)) {
		json_decref(context);
		return rv;
	}
	addresses = json_deep_copy(json_object_get(context, "addresses"));
	json_array_foreach(addresses, i, item) {
		char *moved = setup_join_address(job->address.host,
						 admin.port + job->address.port - old.port);

		if (json_is_string(item) && !addr_parse(&saved, json_string_value(item), NULL) &&
		    !strcmp(saved.host, old.host) && saved.port == admin.port)
			json_string_set(item, moved);
		free(moved);
	}
	rv = context_set_addresses(context, addresses, e);
	json_decref(context);
	return rv;
}

/* The node's own file changes last, so that the command can be repeated after a failure. */
static int execute_move(struct job *job, struct err *e)
{
	char from[PATH_MAX], to[PATH_MAX];

	if (issue_certificates(job, e) || update_context(job, e) ||
	    for_each_host(job, update_other_host, e) ||
	    (*job->gateway.file && copy_pair(job, &job->gateway, job->model, "gateway", e)) ||
	    replace_conf(job, job->model, &job->conf_text, e))
		return e->code;
	if (rename(path_in(from, job, "%s", job->model), path_in(to, job, "%s", job->address.host)))
		return err_errno(e, errno, "cannot rename %s to %s", from, to);
	return file_sync_parent(to, e);
}

/* ---- Entry points ------------------------------------------------------------------------ */

typedef int step_fn(struct job *job, struct err *e);

static int run_job(const struct new_node *node, step_fn *plan, step_fn *execute,
		   struct buf *next_steps, struct err *e)
{
	struct job *job = xcalloc(1, sizeof *job);
	int rv;

	job->node = node;
	job->next_steps = next_steps;
	rv = plan(job, e);
	if (!rv)
		rv = execute(job, e);
	if (!rv)
		put_next_steps(job);
	buf_release(&job->model_text);
	buf_release(&job->conf_text);
	free(job);
	return rv;
}

int new_node_write(const struct new_node *node, struct buf *next_steps, struct err *e)
{
	if (run_job(node, make_plan, execute_plan, next_steps, e))
		return err_wrap(e, "cannot generate the files of node %u", node->id);
	return 0;
}

int new_node_set_address(const struct new_node *node, struct buf *next_steps, struct err *e)
{
	if (run_job(node, plan_move, execute_move, next_steps, e))
		return err_wrap(e, "cannot change the address of node %u", node->id);
	return 0;
}
