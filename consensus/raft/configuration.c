/* Converts Raft configurations between their encoding, libraft's struct and raft_group_conf.
 *
 * libraft's encoding is: version u8, count u64, then for each server its ID u64, a
 * NUL-terminated address and its role u8, padded with zeros to a multiple of 8 bytes. The
 * address field carries the replica's identity: the decimal node ID, followed for a replica
 * that joined by a dot and its replica ID in 16 hex digits. */
#include "consensus/raft/raft_impl.h"
#include "base/assert.h"

#include <string.h>

const char *raft_addr(char out[24], uint64_t id)
{
	char *p = out + 23;

	/* This runs for every message, so avoid printf. */
	*p = 0;
	do
		*--p = (char)('0' + id % 10);
	while (id /= 10);
	return memmove(out, p, (size_t)(out + 24 - p));
}

const char *conf_addr(char out[24], uint64_t id, uint64_t replica_id)
{
	static const char hex[] = "0123456789abcdef";
	char *p;
	int i;

	raft_addr(out, id);
	if (!replica_id)
		return out;
	AN(id < NODE_ID_LIMIT);
	p = out + strlen(out);
	*p++ = '.';
	for (i = 60; i >= 0; i -= 4)
		*p++ = hex[replica_id >> i & 15];
	*p = 0;
	return out;
}

/* Extracts the replica ID. Returns false unless `addr` is exactly as conf_addr() formats it. */
static bool parse_replica_id(const char *addr, uint64_t id, uint64_t *replica_id)
{
	char expected[24];
	const char *p = strchr(addr, '.');

	*replica_id = 0;
	if (p) {
		for (p++; *p; p++) {
			unsigned digit = *p <= '9' ? (unsigned)(*p - '0') :
						     (unsigned)(*p - 'a' + 10);

			*replica_id = *replica_id << 4 | (digit & 15);
		}
	}
	return !strcmp(addr, conf_addr(expected, id, *replica_id));
}

unsigned conf_voters(const struct raft_configuration *c)
{
	unsigned i, n = 0;

	for (i = 0; i < c->n; i++)
		n += c->servers[i].role == RAFT_VOTER;
	return n;
}

static const struct raft_server *conf_server(const struct raft_configuration *c, uint64_t id)
{
	unsigned i;

	for (i = 0; i < c->n; i++)
		if (c->servers[i].id == id)
			return &c->servers[i];
	return NULL;
}

bool conf_has_voter(const struct raft_configuration *c, uint64_t id)
{
	const struct raft_server *s = conf_server(c, id);

	return s && s->role == RAFT_VOTER;
}

bool conf_has(const struct raft_configuration *c, uint64_t id, uint64_t replica_id)
{
	const struct raft_server *s = conf_server(c, id);
	char expected[24];

	return s && !strcmp(s->address, conf_addr(expected, id, replica_id));
}

bool is_sole_voter(const struct raft_group *g)
{
	const struct raft_configuration *c = &g->raft.configuration;

	return conf_voters(c) == 1 && conf_has_voter(c, g->cfg.self) &&
	       conf_has(c, g->cfg.self, g->cfg.replica_id);
}

void conf_view(struct raft_group_conf *out, uint64_t index, const struct raft_configuration *c)
{
	unsigned i;

	AN(c->n <= RAFT_GROUP_MEMBERS_MAX);
	out->index = index;
	out->n = c->n;
	for (i = 0; i < c->n; i++) {
		struct raft_group_member *m = &out->members[i];

		m->id = c->servers[i].id;
		m->voter = c->servers[i].role == RAFT_VOTER;
		parse_replica_id(c->servers[i].address, m->id, &m->replica_id);
	}
}

/* libraft's decoder trusts its input, so every field is validated here first. */
int raft_group_conf_decode(struct raft_group_conf *out, uint64_t index, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	struct node_set seen = { 0 };
	uint64_t count, i;
	unsigned voters = 0;

	memset(out, 0, sizeof *out);
	out->index = index;
	if (cursor_u8(&c) != 1)
		return ERR_FORMAT;
	count = cursor_u64(&c);
	if (c.bad || count < 1 || count > RAFT_GROUP_MEMBERS_MAX)
		return ERR_FORMAT;
	for (i = 0; i < count; i++) {
		struct raft_group_member *m = &out->members[i];
		char addr[24];
		unsigned k = 0;
		uint8_t role;

		m->id = cursor_u64(&c);
		if (c.bad || m->id < 1 || m->id >= NODE_ID_LIMIT || node_set_has(&seen, m->id))
			return ERR_FORMAT;
		node_set_add(&seen, m->id);
		do
			addr[k] = (char)cursor_u8(&c);
		while (!c.bad && addr[k] && ++k < sizeof addr);
		if (c.bad || k == sizeof addr || !parse_replica_id(addr, m->id, &m->replica_id))
			return ERR_FORMAT;
		role = cursor_u8(&c);
		/* Reject RAFT_SPARE, which makes the leader's timer spin (libraft bug B6 in
		 * docs/decisions/0003). */
		if (c.bad || (role != RAFT_VOTER && role != RAFT_STANDBY))
			return ERR_FORMAT;
		m->voter = role == RAFT_VOTER;
		voters += m->voter;
	}
	out->n = (unsigned)count;
	if (cursor_left(&c) > 7)
		return ERR_FORMAT;
	while (cursor_left(&c))
		if (cursor_u8(&c))
			return ERR_FORMAT;
	return voters >= 1 && voters <= RAFT_GROUP_VOTERS_MAX ? 0 : ERR_FORMAT;
}

void raft_group_conf_encode(const struct raft_group_conf *gc, struct buf *out)
{
	struct raft_configuration c;
	struct raft_buffer bytes;
	char addr[24];
	unsigned i;

	raft_configuration_init(&c);
	for (i = 0; i < gc->n; i++)
		AZ(raft_configuration_add(
			&c, gc->members[i].id,
			conf_addr(addr, gc->members[i].id, gc->members[i].replica_id),
			gc->members[i].voter ? RAFT_VOTER : RAFT_STANDBY));
	AZ(raft_configuration_encode(&c, &bytes));
	buf_put(out, bytes.base, bytes.len);
	raft_free(bytes.base);
	raft_configuration_close(&c);
}

bool conf_valid(const uint8_t *p, size_t n)
{
	struct raft_group_conf c;

	return !raft_group_conf_decode(&c, 0, p, n);
}

void conf_copy(struct raft_configuration *out, const struct raft_configuration *c)
{
	unsigned i;

	raft_configuration_init(out);
	for (i = 0; i < c->n; i++)
		AZ(raft_configuration_add(out, c->servers[i].id, c->servers[i].address,
					  c->servers[i].role));
}

struct entry *conf_entry(uint32_t shard, const struct raft_configuration *c)
{
	struct raft_buffer buf;
	struct entry *e;

	AZ(raft_configuration_encode(c, &buf));
	e = entry_new(shard, (uint32_t)buf.len + 1);
	entry_payload(e)[0] = RAFT_GROUP_CHANGE;
	memcpy(entry_payload(e) + 1, buf.base, buf.len);
	raft_free(buf.base);
	return e;
}
