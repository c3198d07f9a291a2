/* Exports and imports pins, profiles and group info. See contact_records.h. */
#include "client/contacts/group_info.h"
#include "client/contacts/names.h"
#include "client/contacts/profiles.h"
#include "client/history/contact_records.h"
#include "client/runtime/runtime.h"
#include "client/sessions/key_store.h"
#include "client/timeline/exchange/invitations.h"
#include "client/timeline/model/consent.h"

#define INVITED 2 /* in place of `member` */

static void collect_id(void *arg, uint64_t id, struct bytes value)
{
	(void)value;
	buf_u64(arg, id);
}

static bool encode_profile(struct quipu *q, uint64_t account, struct buf *out)
{
	struct buf key = BUF_INIT;

	if (account != q->account)
		db_value_get(q->db, DB_VALUE_PROFILE_KEY, account, &key);
	buf_u8(out, EXPORTED_PROFILE);
	buf_u64(out, account);
	buf_lv(out, key.data, key.len);
	prim_wipe_buf(&key);
	return db_value_get(q->db, DB_VALUE_PROFILE, account, out) == 0;
}

static bool encode_group(struct quipu *q, uint64_t group, struct buf *out)
{
	const struct group_info *info = group_info_find(q, group);
	const struct groupstate *s = runtime_group_state(q, group);
	struct buf extras = BUF_INIT;
	struct group_details d;
	struct summary summary;
	bool member, invited;

	if (!info)
		return false;
	summary_get(q, group, &summary);
	group_info_get(q, info, &d, &extras);
	buf_u8(out, EXPORTED_GROUP);
	buf_u64(out, group);
	buf_u8(out, info->suffix);
	member = s ? groupstate_role(s, q->account) != 0 : (info->flags & GROUP_REFETCH) != 0;
	invited = member && !timeline_is_accepted(q, group);
	buf_u8(out, invited ? INVITED : member);
	if (invited)
		buf_u64(out, summary.requested);
	group_details_encode(&d, out);
	prim_wipe_buf(&extras);
	return true;
}

/* The pins of strangers are limited, and their messages name their keys anyway. */
static bool encode_pin(struct quipu *q, uint64_t account, struct buf *out)
{
	struct sessions_peer_info peer;

	runtime_read_keys(q, account, &peer);
	buf_u8(out, EXPORTED_PIN);
	buf_u64(out, account);
	buf_put(out, peer.fingerprint, sizeof peer.fingerprint);
	buf_u8(out, peer.verified);
	buf_u8(out, peer.changed);
	return account != q->account && sessions_identity_tag(peer.fingerprint) &&
	       (!peer.stranger || timeline_is_accepted(q, account));
}

static void collect_peer(void *arg, const struct client_row *row)
{
	buf_u64(arg, row->id);
}

/* The pins come first, because the new device trusts the server's keys until they arrive. */
void contacts_export(struct quipu *q, void (*put)(void *arg, struct bytes record), void *arg)
{
	struct buf ids = BUF_INIT;
	size_t at, pins_end;

	db_store_rows(q->db, KEYSTORE_PEER, DB_ANY_ID, collect_peer, &ids);
	pins_end = ids.len;
	db_value_each(q->db, DB_VALUE_GROUP_INFO, collect_id, &ids);
	db_value_each(q->db, DB_VALUE_PROFILE, collect_id, &ids);
	for (at = 0; at < ids.len; at += 8) {
		uint64_t id = get_u64(ids.data + at);
		struct buf b = BUF_INIT;

		if (at < pins_end   ? encode_pin(q, id, &b) :
		    is_group_id(id) ? encode_group(q, id, &b) :
				      encode_profile(q, id, &b))
			put(arg, buf_bytes(&b));
		prim_wipe_buf(&b);
	}
	buf_release(&ids);
}

bool exported_record_decode(struct exported_record *r, struct bytes bytes)
{
	struct cursor c = cursor_of(bytes.data, bytes.len);
	uint8_t type = cursor_u8(&c), membership;
	struct bytes key;

	memset(r, 0, sizeof *r);
	r->id = cursor_u64(&c);
	if (type == EXPORTED_GROUP) {
		r->type = EXPORTED_GROUP;
		r->suffix = cursor_u8(&c);
		membership = cursor_u8(&c);
		r->member = membership;
		r->requested = membership == INVITED ? cursor_u64(&c) : 0;
		return !c.bad && is_group_id(r->id) &&
		       group_details_decode(&r->details, bytes_of(c.p, cursor_left(&c)));
	}
	if (type == EXPORTED_PIN) {
		r->type = EXPORTED_PIN;
		cursor_copy(&c, r->pin.fingerprint, sizeof r->pin.fingerprint);
		r->pin.verified = cursor_u8(&c);
		r->pin.changed = cursor_u8(&c);
		return !c.bad && r->id && !is_group_id(r->id);
	}
	r->type = EXPORTED_PROFILE;
	key.data = cursor_lv(&c, bytes.len, &key.len);
	profile_key_decode(&r->profile_key, key);
	return !c.bad && type == EXPORTED_PROFILE && r->id && !is_group_id(r->id) &&
	       profile_decode(&r->profile, bytes_of(c.p, cursor_left(&c))) == 0;
}

/* The record's info may be outdated, so it replaces existing info only if it is current. */
static void import_group(struct quipu *q, const struct exported_record *r)
{
	struct group_info *info = group_info_find_or_add(q, r->id);
	const struct groupstate *s = runtime_group_state(q, r->id);
	bool replace = s && !group_info_is_current(info, s) && group_details_match(&r->details, s);

	/* The import may precede the first record that the server flags for this device. */
	invitations_on_request(q, &(struct client_record){ .n = UINT64_MAX,
							   .group = r->id,
							   .lamport = r->requested });
	if (!s)
		info->flags |= r->member ? GROUP_REFETCH : GROUP_DENIED;
	if (replace || !info->signed_len)
		names_set_group_info(q, info, &r->details, r->suffix);
	else
		group_info_save(q, info);
}

void contacts_import(struct quipu *q, struct bytes record, bool with_pins)
{
	struct exported_record r;

	if (!exported_record_decode(&r, record))
		return;
	if (r.type == EXPORTED_GROUP)
		import_group(q, &r);
	else if (r.type == EXPORTED_PROFILE)
		profiles_import(q, r.id, &r.profile, &r.profile_key);
	else if (with_pins && r.id != q->account)
		sessions_import_pin(q->sessions, r.id, &r.pin);
}
