/* Reads and writes quipuctl's saved contexts: the addresses and certificate files of clusters. */
#include "base/alloc.h"
#include "base/os/file.h"
#include "tools/quipuctl/common/ctl.h"
#include "tools/quipuctl/common/context_store.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define STORE_MAX (1u << 20) /* bytes */

/* The contents of contexts.json. */
struct store {
	char *path; /* NULL if the environment names no configuration directory */
	int lock_fd;
	json_t *root, *contexts;
};

/* The XDG Base Directory Specification requires that a relative path be ignored. */
static char *store_path(void)
{
	const char *config = getenv("XDG_CONFIG_HOME"), *home = getenv("HOME");

	if (config && *config == '/')
		return xasprintf("%s/quipu/contexts.json", config);
	return home && *home ? xasprintf("%s/.config/quipu/contexts.json", home) : NULL;
}

/* Creates the file's directory, and locks it against concurrent changes. */
static int lock_store(struct store *s, struct err *e)
{
	char *dir;
	int rv = 0;

	if (!s->path)
		return err_set(e, ERR_CONFIG,
			       "cannot save contexts: neither XDG_CONFIG_HOME nor HOME is set");
	for (char *slash = s->path; (slash = strchr(slash + 1, '/'));) {
		*slash = 0;
		if (mkdir(s->path, 0700) && errno != EEXIST)
			rv = err_errno(e, errno, "cannot create directory %s", s->path);
		*slash = '/';
		if (rv)
			return rv;
	}
	dir = file_parent_dir(s->path);
	s->lock_fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (s->lock_fd < 0 || flock(s->lock_fd, LOCK_EX))
		rv = err_errno(e, errno, "cannot lock directory %s", dir);
	free(dir);
	return rv;
}

/* Call close_store() afterwards, also on failure. */
static int open_store(struct store *s, bool for_update, struct err *e)
{
	struct buf text = BUF_INIT;
	json_error_t parse_error;

	*s = (struct store){ .path = store_path(), .lock_fd = -1 };
	if (for_update && lock_store(s, e))
		return e->code;
	/* HOME may be another user's inaccessible directory, for example after setpriv(1). */
	if (!s->path || access(s->path, F_OK)) {
		s->root = json_pack("{s:{}}", "contexts");
	} else if (file_read_all(s->path, STORE_MAX, &text, e)) {
		return e->code = ERR_CONFIG;
	} else {
		s->root = json_loadb(text.len ? (const char *)text.data : "", text.len,
				     JSON_REJECT_DUPLICATES, &parse_error);
		buf_release(&text);
	}
	s->contexts = json_object_get(s->root, "contexts");
	if (!json_is_object(s->contexts))
		return err_set(e, ERR_CONFIG, "cannot parse %s: %s", s->path,
			       s->root ? "it has no \"contexts\" object" : parse_error.text);
	return 0;
}

static int save_store(const struct store *s, struct err *e)
{
	char *json = json_dumps(s->root, JSON_INDENT(2)), *text = xasprintf("%s\n", json);
	int rv = file_write_atomic(s->path, ".new", text, strlen(text), 0600, 0, e);

	free(json);
	free(text);
	return rv;
}

static void close_store(struct store *s)
{
	if (s->lock_fd >= 0)
		close(s->lock_fd);
	json_decref(s->root);
	free(s->path);
}

static int require_context(const struct store *s, const char *name, struct err *e)
{
	if (json_object_get(s->contexts, name))
		return 0;
	return err_set(e, ERR_NOT_FOUND,
		       "there is no context named \"%s\"; see quipuctl context list", name);
}

static int require_new_name(const struct store *s, const char *name, struct err *e)
{
	for (const char *p = name; *p || p == name; p++)
		if (*p <= ' ' || *p > '~')
			return err_set(e, ERR_CONFIG,
				       "invalid context name: expected printable ASCII without "
				       "spaces");
	if (json_object_get(s->contexts, name))
		return err_set(e, ERR_EXISTS,
			       "the context \"%s\" already exists; choose another name, or run "
			       "quipuctl context remove %s",
			       name, name);
	return 0;
}

int context_load(json_t **out, const char *name, struct err *e)
{
	struct store s;
	int rv = open_store(&s, false, e);

	if (!rv && !name)
		name = json_string_value(json_object_get(s.root, "current"));
	if (!rv && name)
		rv = require_context(&s, name, e);
	*out = !rv && name ? json_incref(json_object_get(s.contexts, name)) : NULL;
	close_store(&s);
	return rv;
}

int context_check_new(const char *name, struct err *e)
{
	struct store s;
	int rv = open_store(&s, true, e);

	if (!rv)
		rv = require_new_name(&s, name, e);
	close_store(&s);
	return rv;
}

/* Symbolic links are not resolved, because a mounted secret changes their targets. */
static int make_paths_absolute(json_t *context, struct err *e)
{
	static const char *const fields[] = { "ca", "cert", "key", "gateway_ca" };
	char *cwd = getcwd(NULL, 0);
	int rv = 0;

	for (unsigned i = 0; !rv && i < sizeof fields / sizeof fields[0]; i++) {
		const char *path = ctl_string(context, fields[i]);
		json_t *absolute;

		if (!*path || *path == '/')
			continue;
		absolute = cwd ? json_sprintf("%s/%s", cwd, path) : NULL;
		if (absolute)
			json_object_set_new(context, fields[i], absolute);
		else
			rv = err_set(e, ERR_CONFIG, "cannot determine the absolute path of %s",
				     path);
	}
	free(cwd);
	return rv;
}

int context_add(const char *name, json_t *context, struct err *e)
{
	struct store s;
	int rv = open_store(&s, true, e);

	if (!rv && !context)
		rv = err_set(e, ERR_CONFIG, "cannot save the context: an argument is not UTF-8");
	if (!rv)
		rv = require_new_name(&s, name, e);
	if (!rv)
		rv = make_paths_absolute(context, e);
	if (!rv) {
		json_object_set(s.contexts, name, context);
		json_object_set_new(s.root, "current", json_string(name));
		rv = save_store(&s, e);
	}
	json_decref(context);
	close_store(&s);
	return rv;
}

int context_set_addresses(json_t *context, json_t *addresses, struct err *e)
{
	const char *name;
	struct store s;
	json_t *saved;
	int rv = open_store(&s, true, e);

	json_object_foreach(s.contexts, name, saved)
		if (json_equal(saved, context))
			json_object_set(saved, "addresses", addresses);
	if (!rv)
		rv = save_store(&s, e);
	json_object_set_new(context, "addresses", addresses);
	close_store(&s);
	return rv ? err_wrap(e, "cannot update the addresses of the context") : 0;
}

int context_use(const char *name, struct err *e)
{
	struct store s;
	int rv = open_store(&s, true, e);

	if (!rv)
		rv = require_context(&s, name, e);
	if (!rv) {
		json_object_set_new(s.root, "current", json_string(name));
		rv = save_store(&s, e);
	}
	close_store(&s);
	return rv;
}

int context_remove(const char *name, struct err *e)
{
	struct store s;
	int rv = open_store(&s, true, e);

	if (!rv)
		rv = require_context(&s, name, e);
	if (!rv) {
		json_object_del(s.contexts, name);
		if (strcmp(ctl_string(s.root, "current"), name) == 0)
			json_object_del(s.root, "current");
		rv = save_store(&s, e);
	}
	close_store(&s);
	return rv;
}

int context_load_all(json_t **out, struct err *e)
{
	struct store s;
	int rv = open_store(&s, false, e);

	*out = rv ? NULL : json_incref(s.root);
	close_store(&s);
	return rv;
}
