/* The options with which `quipu-audit replay` selects records. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_FILTER_H
#define QUIPU_TOOLS_QUIPU_AUDIT_FILTER_H

#include "base/err.h"
#include "log/record.h"

#define FILTER_IDS_MAX 64

/* All zeros selects every record except the copies that slot moves append. */
struct filter {
	/* Accounts and groups. A record matches if its sender or recipient is any of them. */
	uint64_t ids[FILTER_IDS_MAX];
	unsigned n_ids;
	uint32_t kinds;		     /* Bit k selects record kind k. */
	uint64_t since_ms, until_ms; /* Unix times; until_ms is exclusive. */
	bool moved;		     /* Selects only those copies instead. */
};

/* Parse the value of an option. They return 0 or ERR_INVALID. */
int filter_add_id(struct filter *f, const char *text, bool group, struct err *e);
int filter_add_kinds(struct filter *f, const char *list, struct err *e);
int filter_parse_time(uint64_t *time_ms, const char *text, struct err *e);

/* Returns true if the filter selects only kinds of permanent record. */
bool filter_is_permanent(const struct filter *f);
bool filter_matches(const struct filter *f, const struct record *r);

#endif
