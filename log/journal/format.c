/* Encodes and decodes journal file headers, batches and records. The layouts are in format.h. */
#include "base/minmax.h"
#include "log/journal/format.h"

static const char file_magic[8] = { 'Q', 'U', 'I', 'P', 'U', 'J', 'N', '1' };

void jf_put_shard(uint8_t *p, uint32_t id, const struct journal_shard *s)
{
	*(struct jf_shard *)p = (struct jf_shard){ .id = id,
						   .generation = s->generation,
						   .term = s->term,
						   .vote = s->vote,
						   .last_index = s->last_index,
						   .last_term = s->last_term,
						   .checkpoint_index = s->checkpoint_index,
						   .checkpoint_term = s->checkpoint_term };
}

uint32_t jf_header_size(uint32_t n_shards)
{
	return (uint32_t)max_u64(JF_HEADER, jf_round(JF_SHARDS_AT + n_shards * JF_SHARD + 8));
}

uint32_t jf_header_length(const uint8_t *p)
{
	const struct jf_header *h = (const void *)p;

	return h->n_shards <= SHARDS_MAX && h->length == jf_header_size(h->n_shards) ? h->length :
										       JF_HEADER;
}

void jf_put_header(uint8_t *p, const struct jf_header *h)
{
	struct jf_header *out = memset(p, 0, jf_header_size(h->n_shards));

	*out = *h;
	memcpy(out->magic, file_magic, 8);
	out->version = JF_VERSION;
	out->length = jf_header_size(h->n_shards);
}

void jf_put_checksum(uint8_t *p)
{
	uint32_t len = jf_header_length(p);

	put_u64(p + len - 8, xxh3(p, len - 8));
}

int jf_get_header(struct jf_header *h, const uint8_t *p)
{
	uint32_t len = jf_header_length(p);

	if (memcmp(p, file_magic, 8))
		return ERR_FORMAT;
	/* Check the version first, because a newer format may store its checksum elsewhere. An
	 * implausibly high version is treated as corruption. */
	if (get_u32(p + 8) > JF_VERSION && get_u32(p + 8) < 1000)
		return ERR_VERSION;
	if (get_u64(p + len - 8) != xxh3(p, len - 8))
		return ERR_CHECKSUM;
	memcpy(h, p, sizeof *h);
	if (h->length != len || h->n_shards > SHARDS_MAX || jf_header_size(h->n_shards) != len)
		return ERR_CHECKSUM;
	return 0;
}

void jb_put(uint8_t *p, const struct jb_header *h)
{
	struct jb_header *out = memcpy(p, h, JB_HEADER);

	memcpy(out->magic, "QJG1", 4);
	out->rows_checksum = xxh3(p + JB_HEADER, (size_t)h->rows * JB_ROW);
	out->checksum = (uint32_t)xxh3(p + 8, JB_HEADER - 8);
}

uint32_t jb_length(const uint8_t *p)
{
	return !memcmp(p, "QJG1", 4) && get_u32(p + 4) == (uint32_t)xxh3(p + 8, JB_HEADER - 8) ?
		       get_u32(p + 24) :
		       0;
}

int jb_get(struct jb_header *h, const uint8_t *p, size_t avail)
{
	if (avail < JB_HEADER || memcmp(p, "QJG1", 4))
		return ERR_FORMAT;
	if (get_u32(p + 4) != (uint32_t)xxh3(p + 8, JB_HEADER - 8))
		return ERR_CHECKSUM;
	memcpy(h, p, JB_HEADER);
	if (h->length > avail || h->length < JB_HEADER + (uint32_t)h->rows * JB_ROW ||
	    h->rows > SHARDS_MAX)
		return ERR_CHECKSUM;
	if (h->rows_checksum != xxh3(p + JB_HEADER, (size_t)h->rows * JB_ROW))
		return ERR_CHECKSUM;
	return 0;
}

void jr_put(uint8_t *p, uint8_t type, uint64_t file_seq, uint32_t shard, uint64_t term,
	    uint64_t index, const void *payload, uint32_t len)
{
	memcpy(p, "QJR1", 4);
	put_u32(p + 8, len);
	p[12] = type;
	p[13] = 0;
	put_u16(p + 14, JOURNAL_RECORD_HEADER);
	put_u64(p + 16, file_seq);
	put_u32(p + 24, shard);
	put_u32(p + 28, 0);
	put_u64(p + 32, term);
	put_u64(p + 40, index);
	put_u64(p + 48, xxh3(payload, len));
	put_u32(p + 4, (uint32_t)xxh3(p + 8, JOURNAL_RECORD_HEADER - 8));
}

int jr_get(struct journal_record *r, const uint8_t *p, size_t avail)
{
	if (avail < JOURNAL_RECORD_HEADER || memcmp(p, "QJR1", 4))
		return ERR_FORMAT;
	if (get_u32(p + 4) != (uint32_t)xxh3(p + 8, JOURNAL_RECORD_HEADER - 8))
		return ERR_CHECKSUM;
	r->len = get_u32(p + 8);
	r->type = p[12];
	r->file_seq = get_u64(p + 16);
	r->shard = get_u32(p + 24);
	r->term = get_u64(p + 32);
	r->index = get_u64(p + 40);
	r->payload = p + JOURNAL_RECORD_HEADER;
	if (r->len > ENTRY_PAYLOAD_MAX || r->shard >= SHARDS_MAX)
		return ERR_CHECKSUM;
	r->total = (JOURNAL_RECORD_HEADER + r->len + 7) & ~7u;
	if (r->total > avail)
		return ERR_CHECKSUM;
	if (get_u64(p + 48) != xxh3(r->payload, r->len))
		return ERR_CHECKSUM;
	return 0;
}
