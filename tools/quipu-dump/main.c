/* quipu-dump: prints and verifies data files offline. This file walks the given paths and
 * selects a decoder by file name. */
#include "base/alloc.h"
#include "base/os/file.h"
#include "base/os/process.h"
#include "consensus/cluster/node_table.h"
#include "consensus/replica/discarded.h"
#include "tools/lib/cli.h"
#include "tools/quipu-dump/dump.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <uv.h>

static const struct cli_option options[] = {
	{ "json", 0, NULL, "Print one JSON object per line.", CLI_FLAG(struct dump, json) },
	{ "payload", 0, NULL, "Include message bodies, in hexadecimal.",
	  CLI_FLAG(struct dump, payload) },
	{ "quiet", 0, NULL, "Print only corruption and totals.", CLI_FLAG(struct dump, quiet) },
	{ 0 },
};

static const struct cli_program program = {
	.name = "quipu-dump",
	.summary = "Print and verify the contents of Quipu data files",
	.args = "FILE|DIRECTORY...",
	.description =
		"Prints one item per line and continues past corrupt data where "
		"possible. Directories are searched recursively. No file is modified.\n"
		"Supported files are node metadata (\"node.meta\", \"members\", "
		"\"peers.meta\", \"progress.meta\", \"replicas.meta\", "
		"\"recovery.meta\"), the journal (*.jnl), discarded Raft entries (*.entries), "
		"segments (*.seg), segment indexes (*.idx), the state store (state.mdb) "
		"and a client's database (device.db). See docs/reference/disk-format.md "
		"for the formats.",
	.example = "quipu-dump --quiet ./data\n"
		   "quipu-dump --json ./data/node.meta",
	.exit_status = "0 All files are intact.\n"
		       "1 Corruption was found.\n"
		       "2 The command line is invalid.\n"
		       "3 A file could not be read.",
	.options = options,
};

static bool has_suffix(const char *s, const char *suffix)
{
	size_t n = strlen(s), m = strlen(suffix);

	return n >= m && !strcmp(s + n - m, suffix);
}

struct listing {
	char **names; /* each prefixed with 'd' for a directory or 'f' for a file */
	size_t n;
};

static void on_name(void *arg, const char *name, bool is_dir)
{
	struct listing *listing = arg;

	if (file_is_volume_metadata(name))
		return;
	listing->names = xrealloc(listing->names, (listing->n + 1) * sizeof *listing->names);
	listing->names[listing->n++] = xasprintf("%c%s", is_dir ? 'd' : 'f', name);
}

static int dump_meta(struct dump *d, const char *path, dump_meta_fn *print, struct err *e)
{
	uint8_t *p;
	size_t n;
	int rv = dump_read(d, path, NODE_TABLE_FILE_MAX, &p, &n, e); /* the largest of the files */

	if (!rv && print(d, path, p, n, e))
		out_corruption(d, path, 0, e->msg);
	free(p);
	return rv;
}

static int dump_file(struct dump *d, const char *path, const char *name, struct err *e)
{
	if (!strncmp(name, "node.meta", 9))
		return dump_meta(d, path, dump_nodemeta, e);
	if (!strncmp(name, "replicas.meta", 13))
		return dump_meta(d, path, dump_replicameta, e);
	if (!strncmp(name, "recovery.meta", 13))
		return dump_meta(d, path, dump_recovered, e);
	if (!strncmp(name, "progress.meta", 13))
		return dump_meta(d, path, dump_progress, e);
	if (!strcmp(name, "members"))
		return dump_meta(d, path, dump_node_table, e);
	if (!strncmp(name, "peers.meta", 10))
		return dump_meta(d, path, dump_peer_disks, e);
	if (has_suffix(name, ".seg"))
		return dump_segment(d, path, e);
	if (has_suffix(name, ".idx"))
		return dump_index(d, path, e);
	if (has_suffix(name, ".mdb"))
		return dump_state(d, path, e);
	if (has_suffix(name, "device.db"))
		return dump_device(d, path, e);
	if (has_suffix(name, DISCARDED_SUFFIX))
		return dump_discarded(d, path, e);
	if (has_suffix(name, ".jnl")) {
		char *dir = xstrdup(path), *slash = strrchr(dir, '/');
		int rv;

		if (slash)
			*slash = 0;
		rv = dump_journal(d, slash ? dir : "", name, e);
		free(dir);
		return rv;
	}
	return err_set(e, ERR_FORMAT, "cannot dump %s: unrecognized file name", name);
}

static bool is_supported_file(const char *name)
{
	return !strncmp(name, "node.meta", 9) || !strcmp(name, "members") ||
	       !strncmp(name, "replicas.meta", 13) || !strncmp(name, "recovery.meta", 13) ||
	       !strncmp(name, "peers.meta", 10) || !strncmp(name, "progress.meta", 13) ||
	       has_suffix(name, ".seg") || has_suffix(name, ".idx") || has_suffix(name, ".mdb") ||
	       has_suffix(name, "device.db") || has_suffix(name, DISCARDED_SUFFIX);
}

static int dump_directory(struct dump *d, const char *dir, struct err *e)
{
	struct listing listing = { NULL, 0 };
	bool journal_dumped = false;
	size_t i;
	int rv = d->disk->ops->list(d->disk, dir, on_name, &listing, e), last_error = 0;

	for (i = 0; i < listing.n; i++) {
		const char *name = listing.names[i] + 1;
		char *path = *dir ? xasprintf("%s/%s", dir, name) : xstrdup(name);

		if (rv == 0 && listing.names[i][0] == 'd') {
			rv = dump_directory(d, path, e);
		} else if (rv == 0 && has_suffix(name, ".jnl")) {
			if (!journal_dumped)
				rv = dump_journal(d, dir, NULL, e);
			journal_dumped = true;
		} else if (rv == 0 && is_supported_file(name)) {
			rv = dump_file(d, path, name, e);
		}
		if (rv) {
			fprintf(stderr, "quipu-dump: %s: %s\n", path, e->msg);
			last_error = rv;
			rv = 0;
		}
		free(path);
		free(listing.names[i]);
	}
	free(listing.names);
	if (last_error)
		err_set(e, last_error, "some files could not be read");
	return rv ? rv : last_error;
}

static int dump_path(struct dump *d, const char *arg, uv_loop_t *loop, struct err *e)
{
	char path[PATH_MAX], *slash;
	struct stat st;
	int rv;

	if (!realpath(arg, path) || stat(path, &st))
		return err_errno(e, errno, "cannot open %s", arg);
	slash = strrchr(path, '/');
	if (!S_ISDIR(st.st_mode))
		*slash = 0;
	rv = disk_uv_open_existing(&d->disk, loop,
				   S_ISDIR(st.st_mode) || slash != path ? path : "/", e);
	if (rv)
		return rv;
	if (S_ISDIR(st.st_mode))
		rv = dump_directory(d, "", e);
	else
		rv = dump_file(d, slash + 1, slash + 1, e);
	disk_uv_close(d->disk);
	uv_run(loop, UV_RUN_DEFAULT);
	return rv;
}

int main(int argc, char **argv)
{
	struct cli_call call;
	struct dump d = { 0 };
	struct err e = { 0 };
	uv_loop_t loop;
	int i, unreadable = 0;

	process_init();
	call = cli_parse(&program, argc, argv, &d);
	if (uv_loop_init(&loop)) {
		fputs("quipu-dump: cannot initialize the event loop\n", stderr);
		return 3;
	}
	for (i = 0; i < call.argc; i++) {
		if (dump_path(&d, call.argv[i], &loop, &e)) {
			fprintf(stderr, "quipu-dump: %s\n", e.msg);
			unreadable = 1;
		}
	}
	uv_loop_close(&loop);
	return unreadable ? 3 : d.corruptions ? 1 : 0;
}
