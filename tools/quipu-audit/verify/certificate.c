/* Describes an account's erasure in sentences for a reader who does not know the product. */
#include "tools/quipu-audit/verify/certificate.h"
#include "base/clock.h"
#include "base/minmax.h"
#include "base/timestamp.h"

#include <inttypes.h>
#include <stdarg.h>
#include <string.h>

static const char *const not_attested[] = {
	"Backups that were made earlier.",
	"Copies that the provider of a bucket keeps or replicates, if the log is stored there.",
	"Content that has returned since from a former replica, or from an older copy of a disk.",
	"The disks of nodes that had stopped being replicas, and disk blocks that were freed.",
	"Copies from a cancelled slot move, on replicas that this audit has not read.",
	"Attachments and the account's profile, which the cluster deletes outside the signed log.",
	"Copies on devices, and those that readers of the log have made.",
};

void certificate_count(struct audit_result *result, const struct record *r)
{
	uint64_t account = result->tool->verify.certify;

	if (!account || !r->n)
		return;
	if (r->key == account)
		result->inbox_records++;
	else if (r->sender == account && !(r->flags & RECORD_REDACTED))
		result->sent_payloads++;
}

static __attribute__((format(printf, 2, 3))) void add_sentence(json_t *list, const char *fmt, ...)
{
	va_list args;

	va_start(args, fmt);
	json_array_append_new(list, json_vsprintf(fmt, args));
	va_end(args);
}

static char *format_time(char out[TIMESTAMP_SIZE], uint64_t unix_s)
{
	return timestamp_format(out, min_u64(unix_s, CLOCK_UNIX_MAX_MS / 1000) * 1000);
}

static json_t *describe_destruction(const struct erasure_status *s, const char *until)
{
	json_t *list = json_array();
	char time[TIMESTAMP_SIZE];

	add_sentence(list, "The account was closed at %s (shard %u, offset %" PRIu64 ").",
		     format_time(time, s->parts->time_ms / 1000), s->parts->shard,
		     s->parts->offset);
	for (const struct erasure_part *part = s->parts; part; part = part->next) {
		struct buf nodes = BUF_INIT;

		for (unsigned i = 0; i < part->n_nodes; i++)
			buf_printf(&nodes, "%snode %u", i ? ", " : "", part->nodes[i]);
		add_sentence(
			list,
			"By %s, every replica of shard %u (%.*s) had signed that its log files and "
			"its journal no longer contain the content of any message in the account's "
			"inbox.",
			format_time(time, part->attested_s), part->shard, (int)nodes.len,
			(const char *)nodes.data);
		buf_release(&nodes);
	}
	add_sentence(list, "Those signatures also cover the log files in object storage, damaged "
			   "files that a node had kept, and files from unfinished transfers.");
	add_sentence(list,
		     "This audit has verified those signatures and the log of all shards, "
		     "which is complete up to %s. It has found no such content.",
		     until);
	return list;
}

static json_t *describe_remains(const struct audit_result *result)
{
	json_t *list = json_array();

	add_sentence(list,
		     "Stored records of the account's inbox, which show the sender, the time and "
		     "the headers, but no content: %" PRIu64 ".",
		     result->inbox_records);
	add_sentence(list,
		     "Stored copies of the encrypted messages that the account has sent, in other "
		     "inboxes and in groups: %" PRIu64 ".",
		     result->sent_payloads);
	add_sentence(list, "Retention deletes both, unless a legal hold keeps them.");
	add_sentence(list,
		     "The account's ID stays in the records of this erasure, of holds and of "
		     "operators' actions, and in the lists of former members of its groups. Its "
		     "public keys stay in the key transparency log.");
	return list;
}

static void print_section(const char *heading, const json_t *sentences)
{
	const json_t *sentence;
	size_t i;

	printf("\n%s\n", heading);
	json_array_foreach(sentences, i, sentence)
		printf("- %s\n", json_string_value(sentence));
}

static void print_text(const json_t *certificate)
{
	printf("Certificate of erasure for account %s\nCluster %s, trust file %s\n",
	       json_string_value(json_object_get(certificate, "account")),
	       json_string_value(json_object_get(certificate, "cluster")),
	       json_string_value(json_object_get(certificate, "trust_sha256")));
	print_section("What was destroyed", json_object_get(certificate, "destroyed"));
	print_section("What remains", json_object_get(certificate, "remains"));
	print_section("What this certificate does not cover",
		      json_object_get(certificate, "not_covered"));
}

/* After the cut, or after the checkpoint of any shard, the source may lack records of the account,
 * and further parts of its erasure. */
static bool is_completed_too_late(const struct audit_result *result, const struct erasure_status *s)
{
	const struct audit_cut *cut = &result->tool->cut;
	uint64_t complete_s = tool_complete_s(result->tool, result_signed_s(result));

	for (const struct erasure_part *part = s->parts; part; part = part->next)
		if (part->shard >= cut->n_shards ||
		    part->attested >= cut->shards[part->shard].size ||
		    min_u64(part->attested_s, part->logged_ms / 1000) > complete_s)
			return true;
	return false;
}

int certificate_print(const struct audit_result *result)
{
	const struct tool *t = result->tool;
	const struct erasure_status *s = result->erasures;
	json_t *audit = result_json(result), *certificate, *limits;
	const char *until = json_string_value(json_object_get(audit, "complete_until"));
	struct buf cause = BUF_INIT;

	while (s < result->erasures + result->n_erasures && s->account != t->verify.certify)
		s++;
	if (s == result->erasures + result->n_erasures)
		buf_printf(&cause, "account %016" PRIx64 " was not erased before %s",
			   t->verify.certify, until);
	else if (s->state != ERASURE_COMPLETE)
		erasure_describe(&cause, s);
	else if (is_completed_too_late(result, s))
		buf_printf(
			&cause,
			"the source is complete only up to %s, and the erasure was completed after "
			"that; use a later source",
			until);
	if (cause.len) {
		tool_report(0, "cannot certify: %.*s", (int)cause.len, (const char *)cause.data);
		buf_release(&cause);
		json_decref(audit);
		return AUDIT_NOT_ERASED;
	}
	limits = json_array();
	for (size_t i = 0; i < sizeof not_attested / sizeof *not_attested; i++)
		add_sentence(limits, "%s", not_attested[i]);
	certificate = json_pack("{s:o,s:O,s:O,s:s,s:o,s:o,s:o}", "account",
				json_sprintf("%016" PRIx64, s->account), "cluster",
				json_object_get(audit, "cluster"), "trust_sha256",
				json_object_get(audit, "trust_sha256"), "complete_until", until,
				"destroyed", describe_destruction(s, until), "remains",
				describe_remains(result), "not_covered", limits);
	if (t->json) {
		json_dumpf(certificate, stdout, JSON_COMPACT);
		putchar('\n');
	} else {
		print_text(certificate);
	}
	json_decref(certificate);
	json_decref(audit);
	return AUDIT_OK;
}
