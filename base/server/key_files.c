/* Resolves the paths of the server's key files, and decides when a missing key is generated. */
#include "base/crypto/secret.h"
#include "base/os/file.h"
#include "base/server/key_files.h"

#include <errno.h>
#include <stddef.h>
#include <sys/stat.h>
#include <unistd.h>

#define SETTING(name) #name, offsetof(struct conf, name)

static const struct {
	const char *name, *setting;
	size_t offset; /* of the setting in struct conf */
} keys[KEY_KINDS] = {
	[KEY_TOKEN] = { "token.key", SETTING(tokens.key) },
	[KEY_LOG] = { "log.key", SETTING(transparency.key) },
	[KEY_NUMBER] = { "number.key", SETTING(registration.key) },
	[KEY_COSIGN] = { "cosign.key", SETTING(audit.key) },
	[KEY_PUSH_ADDRESS] = { "push-address.key", SETTING(push.address_key) },
};

static const char *explicit_path(const struct conf *c, enum key_kind kind)
{
	return (const char *)c + keys[kind].offset;
}

static bool may_generate(const struct conf *c, enum key_kind kind)
{
	if (!conf_has_role(c, ROLE_LOG)) /* a worker's key would match nothing in the cluster */
		return false;
	if (conf_is_single_node(c) || kind == KEY_COSIGN) /* every node has its own cosigning key */
		return true;
	/* Nodes with different address keys would appear to work, but lose notifications. */
	if (kind == KEY_PUSH_ADDRESS)
		return false;
	/* The first node of a cluster generates a file that its own setting names, and the operator
	 * copies it to the other nodes. */
	return *explicit_path(c, kind) || !*c->node.keys;
}

struct key_file key_file_locate(const struct conf *c, enum key_kind kind)
{
	const char *path = explicit_path(c, kind);
	struct key_file f = { .name = keys[kind].name,
			      .setting = keys[kind].setting,
			      .configured = *path || *c->node.keys || conf_is_single_node(c),
			      .generate = may_generate(c, kind) };

	if (*path)
		snprintf(f.path, sizeof f.path, "%s", path);
	else
		snprintf(f.path, sizeof f.path, "%s/%s",
			 *c->node.keys ? c->node.keys : c->node.data, f.name);
	return f;
}

int key_file_prepare(struct key_file *out, const struct conf *c, enum key_kind kind, struct err *e)
{
	char old[sizeof out->path];

	*out = key_file_locate(c, kind);
	if (!access(out->path, F_OK) || errno != ENOENT)
		return 0;
	if (!out->generate)
		return err_set(e, ERR_CONFIG,
			       "%s does not exist: all processes of a cluster need the same %s, "
			       "so it is not generated",
			       out->path, out->name);
	if (*explicit_path(c, kind) || !*c->node.keys)
		return 0;
	/* A new key would silently replace the one that the stored data depends on. */
	snprintf(old, sizeof old, "%s/%s", c->node.data, out->name);
	if (!access(old, F_OK))
		return err_set(e, ERR_CONFIG, "%s does not exist, but %s does: move it there",
			       out->path, old);
	if (!mkdir(c->node.keys, 0700))
		return file_sync_parent(c->node.keys, e);
	return errno == EEXIST ? 0 : err_errno(e, errno, "cannot create %s", c->node.keys);
}

int key_file_load(uint8_t key[32], const struct conf *c, enum key_kind kind, struct rand *rand,
		  struct err *e)
{
	struct key_file f;

	if (key_file_prepare(&f, c, kind, e) || secret_load_key(f.path, key, f.generate, rand, e))
		return err_wrap(e, "cannot load %s", f.setting);
	return 0;
}
