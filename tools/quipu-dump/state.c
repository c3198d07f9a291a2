/* Dumps the rows of a shard's state store (state.mdb). A child process reads them, because LMDB
 * does not validate its pages and can crash on a corrupt file. */
#include "base/bytes.h"
#include "services/service.h"
#include "log/store/row_format.h"
#include "tools/quipu-dump/dump.h"

#include <errno.h>
#include <limits.h>
#include <lmdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

static const char *table_name(unsigned t)
{
	switch (t) {
	case T_STORE_META:
		return "meta";
	case T_STORE_SEGMENT:
		return "segment";
	case T_STORE_INBOX_INDEX:
		return "inbox-index";
	case T_STORE_LOG_START:
		return "log-start";
	case T_STORE_COMPACTION:
		return "compaction";
	case T_STORE_TIER:
		return "tier";
	case T_STORE_TREE:
		return "tree";
	case T_STORE_PENDING_DELETE:
		return "pending-delete";
#define X(NAME, number, name, moves, purpose) \
	case T_##NAME:                        \
		return name;
#include "services/table.tbl"
#undef X
	default:
		return "?";
	}
}

static bool dump_row(struct dump *d, const char *path, const uint8_t *k, size_t klen,
		     const uint8_t *v, size_t vlen)
{
	uint32_t len = (uint32_t)vlen - 8;

	if (klen < 1 || klen > 1 + ROW_KEY_MAX || vlen < 8 ||
	    row_checksum(k[0], k + 1, (unsigned)klen - 1, v, len) != get_u64(v + len)) {
		out_corruption(d, path, 0, "a row's checksum does not match");
		return false;
	}
	if (d->quiet)
		return true;
	out_begin(d, "row", path, 0);
	out_string(d, "table", table_name(k[0]));
	out_hex(d, "key", k + 1, klen - 1);
	out_uint(d, "len", len);
	/* See docs/reference/disk-format.md for the layout of these values. */
	if (k[0] == T_STORE_META && len >= 88) {
		out_uint(d, "version", get_u32(v));
		out_uint(d, "applied_index", get_u64(v + 8));
		out_uint(d, "applied_term", get_u64(v + 16));
		out_uint(d, "clock", get_u64(v + 24));
		out_uint(d, "next_offset", get_u64(v + 32));
		out_id(d, "digest", get_u64(v + 48));
	} else if (k[0] == T_STORE_INBOX_INDEX && len >= 32) {
		out_uint(d, "last_n", get_u64(v));
		out_uint(d, "offset", get_u64(v + 8));
		out_id(d, "segment", get_u64(v + 16));
	} else if (len <= 256 || d->payload) {
		out_hex(d, "value", v, len);
	}
	out_end(d);
	return true;
}

/* A running server may have enlarged the database since it was opened. */
static int begin_reading(MDB_env *env, MDB_txn **txn)
{
	int rc = mdb_txn_begin(env, NULL, MDB_RDONLY, txn);

	if (rc == MDB_MAP_RESIZED && !(rc = mdb_env_set_mapsize(env, 1u << 20)))
		rc = mdb_txn_begin(env, NULL, MDB_RDONLY, txn);
	return rc;
}

static int read_rows(struct dump *d, const char *path)
{
	char full[PATH_MAX];
	MDB_env *env;
	MDB_txn *txn;
	MDB_dbi dbi;
	MDB_cursor *c;
	MDB_val k, v;
	MDB_stat st;
	uint64_t rows = 0, digest = 0, expected = 0;
	int rc;

	snprintf(full, sizeof full, "%s/%s", d->disk->root, path);
	/* LMDB raises the size of the map to that of the data. */
	if ((rc = mdb_env_create(&env)) || (rc = mdb_env_set_mapsize(env, 1u << 20)) ||
	    (rc = mdb_env_open(env, full, MDB_NOSUBDIR | MDB_RDONLY | MDB_NOTLS, 0)) ||
	    (rc = begin_reading(env, &txn)) || (rc = mdb_dbi_open(txn, NULL, 0, &dbi)) ||
	    (rc = mdb_cursor_open(txn, dbi, &c))) {
		out_corruption(d, path, 0, mdb_strerror(rc));
		return 1;
	}
	while (!(rc = mdb_cursor_get(c, &k, &v, MDB_NEXT))) {
		const uint8_t *key = k.mv_data, *val = v.mv_data;

		rows++;
		if (!dump_row(d, path, key, k.mv_size, val, v.mv_size))
			continue;
		if (key[0] == T_STORE_META && v.mv_size > 56)
			expected = get_u64(val + 48);
		else if (!row_is_local(key[0]))
			digest += get_u64(val + v.mv_size - 8);
	}
	if (rc != MDB_NOTFOUND)
		out_corruption(d, path, 0, mdb_strerror(rc));
	if (digest != expected)
		out_corruption(d, path, 0,
			       "the digest of the rows does not match the one in the metadata row");
	out_begin(d, "total", path, 0);
	out_uint(d, "rows", rows);
	if (!mdb_stat(txn, dbi, &st)) /* the rest of the file is free for later checkpoints */
		out_uint(d, "used_bytes",
			 (st.ms_branch_pages + st.ms_leaf_pages + st.ms_overflow_pages) *
				 st.ms_psize);
	out_id(d, "digest", digest);
	out_end(d);
	mdb_cursor_close(c);
	mdb_txn_abort(txn);
	mdb_env_close(env);
	return d->corruptions ? 1 : 0;
}

int dump_state(struct dump *d, const char *path, struct err *e)
{
	int status;
	pid_t pid;

	fflush(stdout);
	pid = fork();
	if (pid < 0)
		return err_errno(e, errno, "cannot start a process to read %s", path);
	if (!pid) {
		d->corruptions = 0;
		status = read_rows(d, path);
		fflush(stdout);
		_exit(status);
	}
	while (waitpid(pid, &status, 0) < 0)
		if (errno != EINTR)
			return err_errno(e, errno, "cannot wait for the process that reads %s",
					 path);
	if (WIFSIGNALED(status))
		out_corruption(d, path, 0, "the process that read the rows crashed");
	else if (WEXITSTATUS(status))
		d->corruptions++;
	return 0;
}
