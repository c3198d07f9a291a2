/* Opens or creates a device's directory for libquipu's native host.
 *
 * The files are created in the order profile.json, master.key, device.db, and each of them
 * atomically. A directory in which a crash interrupted that is completed by the next open, as is
 * one that holds only a profile from the server's operator. */
#include "base/alloc.h"
#include "base/os/file.h"
#include "client/runtime/runtime.h"
#include "client/uv/directory.h"
#include "client/uv/http_pool.h"
#include "client/uv/keyfile.h"
#include "client/uv/lock.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

/* Returns false only if the file is known not to exist. */
static bool has_file(const char *directory, const char *name)
{
	char *path = xasprintf("%s/%s", directory, name);
	bool exists = access(path, F_OK) == 0 || errno != ENOENT;

	free(path);
	return exists;
}

/* The application may change its working directory later. */
static char *absolute_path(const char *path)
{
	char *cwd = *path == '/' ? NULL : getcwd(NULL, 0);
	char *result = cwd ? xasprintf("%s/%s", cwd, path) : xstrdup(path);

	free(cwd);
	return result;
}

/* Creates the directory and its missing parents. */
static int make_directories(char *path, struct err *e)
{
	char *p = path;
	int rv = 0;

	while (!rv && *p) {
		char saved;

		p += strspn(p, "/");
		p += strcspn(p, "/");
		saved = *p;
		*p = 0;
		if (mkdir(path, 0700) == 0)
			rv = file_sync_parent(path, e);
		else if (errno != EEXIST)
			rv = err_errno(e, errno, "cannot create directory %s", path);
		*p = saved;
	}
	return rv;
}

static int storage_error(struct quipu_error *error, const struct err *e)
{
	switch (e->code) {
	case ERR_TOKEN:
		return runtime_fail(error, QUIPU_ERR_PASSPHRASE, "passphrase", "%s", e->msg);
	case ERR_VERSION:
		return runtime_fail(error, QUIPU_ERR_VERSION, "version", "%s", e->msg);
	case ERR_LOCKED:
		return runtime_fail_err(error, e);
	default:
		return runtime_fail(error, QUIPU_ERR_STORAGE, "store", "%s", e->msg);
	}
}

static void set_gateways(struct device_directory *d, const char *const *urls, unsigned n)
{
	for (; d->n_gateways < n; d->n_gateways++)
		d->gateways[d->n_gateways] = xstrdup(urls[d->n_gateways]);
}

static int apply_options(struct device_directory *d, const struct quipu_options *o,
			 struct quipu_error *error)
{
	struct err e;

	if (o->directory && !*o->directory)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot open the device: the name of the directory is empty");
	if (o->n_gateways > QUIPU_GATEWAYS_MAX)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot use %u gateways: the limit is %d", o->n_gateways,
				    QUIPU_GATEWAYS_MAX);
	if (gateway_urls_check(o->gateways, o->n_gateways, &e) || http_check_ca(o->ca_file, &e))
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid", "%s", e.msg);
	set_gateways(d, o->gateways, o->n_gateways);
	d->ca = o->ca_file ? absolute_path(o->ca_file) : NULL;
	d->path = o->directory ? absolute_path(o->directory) : NULL;
	return QUIPU_OK;
}

static int load_profile(struct device_directory *d, struct quipu_error *error)
{
	const struct device_profile *p = &d->profile;
	struct err e;
	int rv = device_profile_load(&d->profile, d->path, &e);

	if (rv == ERR_FORMAT || rv == ERR_TOO_LARGE)
		return runtime_fail(error, QUIPU_ERR_INVALID, "profile", "%s", e.msg);
	if (rv)
		return storage_error(error, &e);
	if (!d->n_gateways)
		set_gateways(d, p->gateways, p->n_gateways);
	if (!d->ca && p->ca)
		d->ca = *p->ca == '/' ? xstrdup(p->ca) : xasprintf("%s/%s", d->path, p->ca);
	return QUIPU_OK;
}

static int open_database(struct device_directory *d, const struct quipu_options *o, struct err *e)
{
	char *path = xasprintf("%s/device.db", d->path);
	/* A new key could not decrypt an existing database. */
	int rv = keyfile_open(&d->vault, d->path, o->passphrase, !has_file(d->path, "device.db"),
			      e);

	if (!rv)
		rv = db_open(&d->db, path, d->vault, &rand_real, e);
	if (d->vault && o->allow_read_only && (rv == ERR_NOSPACE || rv == ERR_IO) &&
	    db_open_read_only(&d->db, path, d->vault, &rand_real, e) == 0)
		rv = 0;
	free(path);
	return rv;
}

/* A CA file inside the directory is stored under a relative path, so the directory can move. */
static const char *stored_ca_path(const struct device_directory *d)
{
	size_t n = strlen(d->path);

	if (d->ca && strncmp(d->ca, d->path, n) == 0 && d->ca[n] == '/')
		return d->ca + n + strspn(d->ca + n, "/");
	return d->ca;
}

static int open_files(struct device_directory *d, const struct quipu_options *o,
		      struct quipu_error *error)
{
	bool has_database = has_file(d->path, "device.db"), writes = o->create || !has_database;
	struct err e;
	int fd, rv;

	if ((o->create && make_directories(d->path, &e)) ||
	    directory_lock(d->path, writes ? LOCK_EX : LOCK_SH, QUIPU_BUSY_MS, &fd, &e))
		return storage_error(error, &e);
	/* A device that cannot be opened must keep its profile, so its database comes first. */
	if ((has_database && open_database(d, o, &e)) ||
	    (o->create &&
	     device_profile_set_server(d->path, o->gateways, o->n_gateways, stored_ca_path(d), &e)))
		rv = storage_error(error, &e);
	else
		rv = load_profile(d, error);
	if (!rv && !has_database && open_database(d, o, &e))
		rv = storage_error(error, &e);
	close(fd);
	return rv;
}

int device_directory_open(struct device_directory *d, const struct quipu_options *o,
			  struct quipu_error *error)
{
	struct err e;
	int rv = apply_options(d, o, error);

	if (rv)
		return rv;
	if (d->path && has_file(d->path, "profile.json"))
		return open_files(d, o, error);
	if (d->path && !o->create)
		return runtime_fail(error, QUIPU_ERR_NO_ACCOUNT, "no-account",
				    "no profile at %s/profile.json", d->path);
	if (!d->n_gateways)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot create a device: no gateway URL is given");
	if (d->path)
		return open_files(d, o, error);
	d->vault = vault_new(&rand_real);
	return db_open(&d->db, NULL, d->vault, &rand_real, &e) ? storage_error(error, &e) :
								 QUIPU_OK;
}

void device_directory_close(struct device_directory *d)
{
	unsigned i;

	db_close(d->db);
	vault_free(d->vault);
	device_profile_release(&d->profile);
	for (i = 0; i < d->n_gateways; i++)
		free(d->gateways[i]);
	free(d->ca);
	free(d->path);
}

int device_directory_save_account(const struct device_directory *d,
				  const struct quipu_account *account, const char *token,
				  struct err *e)
{
	int fd, rv;

	if (!d->path)
		return 0;
	rv = directory_lock(d->path, LOCK_EX, QUIPU_BUSY_MS, &fd, e);
	if (rv)
		return rv;
	rv = device_profile_set_account(d->path, account, token, e);
	close(fd);
	return rv;
}
