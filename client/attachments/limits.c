/* Limits what other accounts can make this device download, store and upload. None of them applies
 * to a download that the user has asked for, and none deletes anything.
 *
 * A budget is a number of bytes per day for each account, with one total for contacts and another
 * for the other members of groups. A transfer may start while some of both is left, so even a file
 * larger than the budget gets through. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/attachments/limits.h"
#include "client/attachments/module.h"
#include "client/attachments/transfers.h"
#include "client/contacts/contact_list.h"
#include "client/timeline/model/consent.h"

#define MEDIA_BYTES_MAX (16 * MIB) /* photos and audio that are downloaded automatically */
#define OTHER_BYTES_MAX (4 * MIB)
/* The totals are stored under IDs that no account has. */
#define ALL_CONTACTS 0
#define ALL_MEMBERS UINT64_MAX

/* Free space that is left to the database, and that automatic downloads leave to the user. Each is
 * a fraction of the capacity if that is less. */
#define DATABASE_RESERVE (32 * MIB)
#define DATABASE_RESERVE_FRACTION 50
#define USER_RESERVE (1024 * MIB)
#define USER_RESERVE_FRACTION 10

static const struct {
	uint64_t per_account, total;
	uint64_t minimum; /* charged for each transfer, which also limits their number */
} budgets[] = {
	[BUDGET_DOWNLOAD] = { 256 * MIB, 2048 * MIB, MIB / 4 },
	[BUDGET_RESEND] = { 512 * MIB, 2048 * MIB, MIB },
};

struct limits {
	uint64_t full_until_us; /* a write has failed, so automatic downloads pause */
	bool low_reported;	/* the user knows of the current shortage of storage */
};

struct limits *limits_new(void)
{
	return xcalloc(1, sizeof(struct limits));
}

void limits_pause_downloads(struct quipu *q, uint64_t ms)
{
	q->attachments->limits->full_until_us = attachments_after_ms(q, ms);
}

bool limits_is_automatic(const struct attachment *a)
{
	return a->len <= (attachment_has_type(a, "image/") || attachment_has_type(a, "audio/") ?
				  MEDIA_BYTES_MAX :
				  OTHER_BYTES_MAX);
}

bool limits_has_consent(struct quipu *q, uint64_t conversation, uint64_t account)
{
	return account == q->account ||
	       (!contacts_is_blocked(q, account) && timeline_is_accepted(q, conversation));
}

/* ---- Budgets ----------------------------------------------------------------------------- */

static uint64_t today(struct quipu *q)
{
	return runtime_steady_ms(q) / DAY_MS;
}

static uint64_t total_of(struct quipu *q, uint64_t account)
{
	return timeline_is_accepted(q, account) ? ALL_CONTACTS : ALL_MEMBERS;
}

static uint64_t spent(struct quipu *q, enum budget budget, uint64_t account)
{
	return db_scalar(q->db,
			 "SELECT bytes FROM attachment_budgets"
			 " WHERE day = ? AND budget = ? AND account = ?",
			 "iii", today(q), budget, account);
}

uint64_t limits_exhausted_until(struct quipu *q, enum budget budget, uint64_t account)
{
	if (account == q->account ||
	    (spent(q, budget, account) < budgets[budget].per_account &&
	     spent(q, budget, total_of(q, account)) < budgets[budget].total))
		return 0;
	return (today(q) + 1) * DAY_MS;
}

static void add_spent(struct quipu *q, enum budget budget, uint64_t account, uint64_t bytes)
{
	db_exec(q->db,
		"INSERT INTO attachment_budgets VALUES(?, ?, ?, ?)"
		" ON CONFLICT DO UPDATE SET bytes = bytes + excluded.bytes",
		"iiii", today(q), budget, account, bytes);
}

void limits_charge(struct quipu *q, enum budget budget, uint64_t account, uint64_t bytes)
{
	if (account == q->account)
		return;
	bytes = max_u64(bytes, budgets[budget].minimum);
	db_exec(q->db, "DELETE FROM attachment_budgets WHERE day <> ?", "i", today(q));
	add_spent(q, budget, account, bytes);
	/* One large file must not use up the budget of all the others. */
	add_spent(q, budget, total_of(q, account), min_u64(bytes, budgets[budget].per_account));
}

/* ---- Space ------------------------------------------------------------------------------- */

#define ATTEMPT_US 30000000 /* for a download to find that the disk is still full */

/* Returns the free bytes beyond a reserve. */
static uint64_t spare(struct quipu *q, uint64_t reserve, unsigned fraction)
{
	uint64_t capacity = 0, available = 0;

	if (q->files)
		q->files->space(q->host, &capacity, &available);
	return available - min_u64(available, min_u64(reserve, capacity / fraction));
}

bool limits_has_space(struct quipu *q, uint64_t size)
{
	return size <= spare(q, DATABASE_RESERVE, DATABASE_RESERVE_FRACTION);
}

static uint64_t automatic_space(struct quipu *q)
{
	if (clock_us(q->clock) < q->attachments->limits->full_until_us)
		return 0;
	return spare(q, USER_RESERVE, USER_RESERVE_FRACTION);
}

static bool is_low(struct quipu *q)
{
	return automatic_space(q) < attachment_encrypted_len(MEDIA_BYTES_MAX);
}

/* A full disk is reported until the next attempt has had time to fail too. */
static bool reports_low(struct quipu *q)
{
	uint64_t until_us = q->attachments->limits->full_until_us;

	return is_low(q) || (until_us && clock_us(q->clock) < until_us + ATTEMPT_US);
}

void limits_report_space(struct quipu *q)
{
	bool low = reports_low(q);

	if (low && !q->attachments->limits->low_reported)
		runtime_warn(q, QUIPU_ERR_STORAGE, "storage-low",
			     "storage is running short, so attachments are not downloaded "
			     "automatically; nothing has been deleted");
	q->attachments->limits->low_reported = low;
}

static uint64_t stored_bytes(struct quipu *q, uint64_t author)
{
	return db_scalar(q->db,
			 "SELECT sum(size) FROM attachments INDEXED BY attachments_author"
			 " JOIN files ON files.id = file WHERE author = ? AND stored",
			 "i", author);
}

/* An account whose files take more space than is left gets no more, so that others still can. */
bool limits_may_download(struct quipu *q, const struct attachment_row *row)
{
	return limits_has_consent(q, row->conversation, row->author) &&
	       !limits_exhausted_until(q, BUDGET_DOWNLOAD, row->author) && !is_low(q) &&
	       (row->author == q->account || stored_bytes(q, row->author) < automatic_space(q));
}

int quipu_get_storage(struct quipu *q, struct quipu_storage *storage, struct quipu_error *error)
{
	int rv = runtime_enter(q, 0, error);

	if (rv)
		return rv;
	*storage = (struct quipu_storage){
		.files = db_scalar(q->db, "SELECT count(*) FROM files WHERE stored AND NOT unused",
				   ""),
		.bytes = db_scalar(q->db, "SELECT sum(size) FROM files WHERE stored AND NOT unused",
				   ""),
		.available = spare(q, 0, 1),
		.low = reports_low(q),
	};
	return runtime_leave(q, QUIPU_OK, error);
}
