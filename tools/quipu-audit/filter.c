/* Parses and applies the filters of `quipu-audit replay`. */
#include "base/clock.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/proto/group_change.h"
#include "base/timestamp.h"
#include "tools/quipu-audit/filter.h"

#include <stdlib.h>
#include <string.h>

int filter_add_id(struct filter *f, const char *text, bool group, struct err *e)
{
	uint8_t bytes[8];

	if (!hex_decode(bytes, sizeof bytes, text) || !get_be64(bytes))
		return err_set(e, ERR_INVALID, "expected an ID of 16 lowercase hex digits");
	if (is_group_id(get_be64(bytes)) != group)
		return err_set(e, ERR_INVALID, "this is the ID of %s",
			       group ? "an account" : "a group");
	if (f->n_ids == FILTER_IDS_MAX)
		return err_set(e, ERR_INVALID, "at most %d accounts and groups are allowed",
			       FILTER_IDS_MAX);
	f->ids[f->n_ids++] = get_be64(bytes);
	return 0;
}

int filter_add_kinds(struct filter *f, const char *list, struct err *e)
{
	do {
		size_t n = strcspn(list, ",");
		uint8_t kind = RECORD_MESSAGE;

		while (kind <= RECORD_ATTESTATION && (strlen(record_kind_name(kind)) != n ||
						      strncmp(list, record_kind_name(kind), n)))
			kind++;
		if (kind > RECORD_ATTESTATION || kind == RECORD_CHECKPOINT ||
		    kind == RECORD_FEATURE)
			return err_set(
				e, ERR_INVALID,
				"expected message, receipt, directory, erase, trim, redact, "
				"operator, signers, hold, erase-deferred, erase-committed or "
				"attestation");
		f->kinds |= 1u << kind;
		list += n;
	} while (*list++);
	return 0;
}

/* Parses an age such as 90m. */
static bool parse_age(uint64_t *time_ms, const char *text)
{
	static const char units[] = "smhd";
	static const uint64_t unit_ms[] = { 1000, 60000, 3600000, 86400000 };
	uint64_t now = clock_wall_ms(&clock_real), age;
	size_t digits = strspn(text, "0123456789");
	const char *unit = text[digits] ? strchr(units, text[digits]) : NULL;

	if (!digits || digits > 9 || !unit || text[digits + 1])
		return false;
	age = strtoull(text, NULL, 10) * unit_ms[unit - units];
	*time_ms = age < now ? now - age : 0;
	return true;
}

int filter_parse_time(uint64_t *time_ms, const char *text, struct err *e)
{
	if (parse_age(time_ms, text) || timestamp_parse(text, time_ms)) {
		*time_ms = max_u64(*time_ms, 1); /* 0 would disable the filter. */
		return 0;
	}
	return err_set(e, ERR_INVALID,
		       "expected a time such as 2030-01-31 or 2030-01-31T09:30:00Z, or an age such "
		       "as 90m");
}

bool filter_is_permanent(const struct filter *f)
{
	for (unsigned kind = 0; kind <= RECORD_ATTESTATION; kind++)
		if (f->kinds >> kind & 1 && !record_is_permanent(kind))
			return false;
	return f->kinds;
}

bool filter_matches(const struct filter *f, const struct record *r)
{
	if (f->moved != !!(r->flags & RECORD_MOVED))
		return false;
	if (r->time_ms < f->since_ms || (f->until_ms && r->time_ms >= f->until_ms))
		return false;
	if (f->kinds && (r->kind > RECORD_ATTESTATION || !(f->kinds >> r->kind & 1)))
		return false;
	for (unsigned i = 0; i < f->n_ids; i++)
		if (r->sender == f->ids[i] || r->key == f->ids[i])
			return true;
	return !f->n_ids;
}
