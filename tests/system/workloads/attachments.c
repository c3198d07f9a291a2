/* Users send, cancel, open, forward and delete attachments, while the server deletes its copies
 * early. An attachment that has arrived must stay readable without a network. One that the server
 * has deleted must be recovered while a device of its author, or of the same account, has it.
 *
 * A file's name is its number, from which its content follows. Messages with a caption are in the
 * ledger. Only those without one are forwarded and deleted. */
#include "tests/system/world.h"
#include "base/minmax.h"

#include <stdlib.h>
#include <string.h>

#define FILES_MAX 256
#define COPIES_MAX 1024
#define LARGE_SIZE ((4u << 20) + 1) /* is not downloaded automatically */
#define ATTEMPTS 6

static struct file {
	size_t size;
	bool forwarded, cancelled;
	uint32_t opened; /* devices whose user has asked for it */
} files[FILES_MAX];
static unsigned n_files;

/* An attachment of one message. */
static struct copy {
	struct user *author;
	uint8_t mid[16];
	unsigned file;
	uint32_t arrived; /* devices that have ever had it */
	/* What each device showed at the latest survey(). The ID is 0 if it showed nothing. */
	struct {
		uint64_t id, message, conversation;
		enum quipu_attachment_state state;
		bool captioned;
	} on[WORLD_DEVICES_MAX];
} copies[COPIES_MAX];
static unsigned n_copies;

#define FOR_COPIES(c) for (struct copy *c = copies; c < copies + n_copies; c++)

/* ---- Contents ---------------------------------------------------------------------------- */

struct content_cursor {
	unsigned file;
	size_t at;
};

static uint8_t next_byte(struct content_cursor *c)
{
	c->at++;
	return (uint8_t)(c->at * (2 * c->file + 1) + c->at / 251 + c->file);
}

static long read_content(void *arg, void *data, size_t size)
{
	struct content_cursor *c = arg;

	if (one_in(8))
		return QUIPU_ERR_BUSY;
	size = min_u64(1 + random_below(2 * size), min_u64(size, files[c->file].size - c->at));
	for (size_t i = 0; i < size; i++)
		((uint8_t *)data)[i] = next_byte(c);
	return (long)size;
}

static bool compare_content(void *arg, const void *data, size_t size)
{
	struct content_cursor *c = arg;
	bool same = size <= files[c->file].size - c->at;

	for (size_t i = 0; same && i < size; i++)
		same = ((const uint8_t *)data)[i] == next_byte(c);
	if (!same)
		violation("file %u has the wrong content", c->file);
	return same;
}

/* ---- What the devices show --------------------------------------------------------------- */

static struct copy *copy_of(const struct quipu_message *row, const struct quipu_attachment *a)
{
	struct user *author = user_of(row->author);
	unsigned file = (unsigned)strtoul(a->name, NULL, 10);

	if (!author || author->scripted || file >= n_files)
		return NULL;
	FOR_COPIES(c)
		if (c->author == author && c->file == file && !memcmp(c->mid, row->mid, 16))
			return c;
	AN(n_copies < COPIES_MAX);
	copies[n_copies] = (struct copy){ .author = author, .file = file };
	memcpy(copies[n_copies].mid, row->mid, sizeof row->mid);
	return &copies[n_copies++];
}

static bool is_unasked(const struct device *d, const struct copy *c, uint64_t conversation)
{
	uint32_t asking = BIT(d);

	/* A backup has the files that the user has opened on an earlier device. */
	FOR_DEVICES(other)
		asking |= d->restored && other->user == d->user ? BIT(other) : 0;
	return c->author != d->user && !quipu_is_group(conversation) &&
	       !(d->user->accepted & BIT(c->author)) && !files[c->file].forwarded &&
	       !(files[c->file].opened & asking);
}

static void observe(struct device *d, const struct quipu_message *row)
{
	for (size_t i = 0; i < row->n_attachments; i++) {
		const struct quipu_attachment *a = &row->attachments[i];
		struct copy *c = copy_of(row, a);

		if (!c)
			continue;
		if (files[c->file].cancelled)
			violation("%s shows file %u, whose upload was cancelled", d->name, c->file);
		c->on[d->index].id = a->id;
		c->on[d->index].message = row->id;
		c->on[d->index].conversation = row->conversation;
		c->on[d->index].state = a->state;
		c->on[d->index].captioned = row->text_size;
		if (a->state != QUIPU_ATTACHMENT_STORED)
			continue;
		c->arrived |= BIT(d);
		if (is_unasked(d, c, row->conversation))
			violation("%s has downloaded file %u of a message request", d->name,
				  c->file);
	}
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	struct quipu_message *row = NULL;

	if (event->type == QUIPU_EVENT_ATTACHMENT && !d->user->scripted &&
	    quipu_get_message(d->q, event->id, &row, NULL) == QUIPU_OK && !d->crashed &&
	    row->n_attachments) {
		observe(d, row);
		count("attachment events: %s",
		      quipu_attachment_state_name(row->attachments->state));
		for (size_t i = 0; i < row->n_attachments; i++)
			trace("%s: file %s is %s", d->name, row->attachments[i].name,
			      quipu_attachment_state_name(row->attachments[i].state));
	}
	quipu_free(row);
}

/* Returns false if the application is not running. */
static bool survey(struct device *d)
{
	FOR_COPIES(c)
		c->on[d->index].id = 0;
	if (device_is_up(d))
		device_each_message(d, observe);
	return device_is_up(d);
}

/* ---- Actions ----------------------------------------------------------------------------- */

static bool has_scripted_member(const struct quipu_group *g)
{
	for (size_t i = 0; i < g->n_members; i++)
		if (user_of(g->members[i].account)->scripted)
			return true;
	return false;
}

/* Returns a group of the device, or else another user's account and that user. */
static uint64_t choose_conversation(struct device *d, struct user **to)
{
	struct quipu_groups *groups = NULL;
	uint64_t id = 0;

	if (one_in(3) && quipu_get_groups(d->q, &groups, NULL) == QUIPU_OK && groups->n) {
		const struct quipu_group *g = &groups->items[random_below(groups->n)];

		id = g->n_members && !has_scripted_member(g) ? g->id : 0;
	}
	quipu_free(groups);
	*to = id ? NULL : random_user(d->user);
	if (*to)
		d->user->accepted |= BIT(*to);
	return *to ? (*to)->id : id;
}

static size_t choose_size(void)
{
	static bool had_large;

	if (had_large || !one_in(30))
		return PICK(0, 1, 3000, 3000, 65536, 65537, 200000);
	had_large = true;
	return LARGE_SIZE;
}

static void send_files(struct device *d)
{
	struct content_cursor cursors[2];
	struct quipu_file list[2];
	char names[2][12];
	size_t n = 1 + one_in(4);
	struct user *to;
	uint64_t conversation = choose_conversation(d, &to);
	struct message *m = to && one_in(2) && n_files + n <= FILES_MAX ? message_new(d, to) : NULL;
	struct quipu_sent sent;
	int rv;

	if (!conversation || n_files + n > FILES_MAX)
		return;
	for (size_t i = 0; i < n; i++) {
		files[n_files].size = choose_size();
		snprintf(names[i], sizeof names[i], "%u", n_files);
		cursors[i] = (struct content_cursor){ .file = n_files++ };
		list[i] = (struct quipu_file){ .name = names[i],
					       .read = read_content,
					       .arg = &cursors[i] };
		trace("%s: attaches file %s", d->name, names[i]);
	}
	if (m)
		m->overtakable = true;
	rv = AWAIT(d, quipu_send_data, conversation,
		   &(struct quipu_draft){ .text = m ? message_text(m) : NULL }, list, n, &sent);
	if (m)
		message_queued(m, rv, &sent);
	count(rv == QUIPU_OK ? "attachments sent" : "attachments not sent, or in doubt");
}

static void cancel_upload(struct device *d)
{
	struct quipu_uploads *list = NULL;

	if (device_is_up(d) && CALL(d, quipu_get_uploads, 0, &list) == QUIPU_OK && list->n) {
		const struct quipu_upload *u = &list->items[random_below(list->n)];

		if (u->message->n_attachments && CALL(d, quipu_cancel_upload, u->id) == QUIPU_OK) {
			count("uploads cancelled");
			files[strtoul(u->message->attachments->name, NULL, 10)].cancelled = true;
		}
	}
	quipu_free(list);
}

/* Returns the result of AWAIT(). */
static int open_copy(struct device *d, struct copy *c)
{
	struct content_cursor cursor = { .file = c->file };
	int rv;

	files[c->file].opened |= BIT(d);
	trace("%s: opens file %u", d->name, c->file);
	rv = AWAIT(d, quipu_read_attachment, c->on[d->index].id, compare_content, &cursor);
	if (rv == QUIPU_OK && cursor.at != files[c->file].size)
		violation("%s got only %zu bytes of file %u", d->name, cursor.at, c->file);
	if (rv == QUIPU_ERR_VERIFY)
		violation("%s cannot verify file %u", d->name, c->file);
	c->arrived |= rv == QUIPU_OK ? BIT(d) : 0;
	return rv;
}

static void use_copy(struct device *d, struct copy *c)
{
	uint64_t message = c->on[d->index].message, conversation;
	struct user *to;

	if (c->on[d->index].captioned || one_in(2)) {
		count(open_copy(d, c) ? "attachments not opened" : "attachments opened");
	} else if (c->author == d->user && one_in(2)) {
		count("attachments deleted");
		CALL(d, quipu_delete, message, NULL);
	} else if ((conversation = choose_conversation(d, &to))) {
		count("attachments forwarded");
		FOR_COPIES(part)
			files[part->file].forwarded |= !memcmp(part->mid, c->mid, sizeof c->mid);
		CALL(d, quipu_forward, message, conversation, NULL);
	}
}

static void act(void *arg)
{
	struct device *d = random_device(NULL);
	struct copy *chosen = NULL;
	unsigned n = 0;

	if (d && one_in(10)) {
		/* Both pause automatic downloads. The first also fails those of the user. */
		count("device fault: short storage");
		d->files.capacity = memory_files_used(&d->files) + PICK(100000, 10 << 20);
	} else if (d && survey(d)) {
		FOR_COPIES(c)
			if (c->on[d->index].id && one_in(++n))
				chosen = c;
		if (chosen && one_in(2))
			use_copy(d, chosen);
		else
			send_files(d);
	}
	--*(unsigned *)arg;
}

/* Actions wait for the network, so each has a task of its own. */
static unsigned n_acting;

static void step(void)
{
	if (n_acting < 4) {
		n_acting++;
		task_start(&world.cluster.sim, act, &n_acting);
	}
	if (!one_in(4))
		return;
	task_sleep(random_below(200 * MS));
	FOR_DEVICES(d)
		if (device_is_active(d))
			cancel_upload(d);
}

static void configure(void)
{
	world.conf.media.object_ttl_s = PICK(5, 20, 60);
	world.conf.media.gc_interval_s = 1;
}

/* ---- Checks ------------------------------------------------------------------------------ */

static bool is_between_friends(const struct device *d, const struct copy *c)
{
	return d->user->friends & BIT(c->author) && !quipu_is_group(c->on[d->index].conversation);
}

static bool has_holder(const struct device *d, const struct copy *c)
{
	FOR_DEVICES(other)
		if (other != d && device_is_active(other) && device_is_up(other) &&
		    c->on[other->index].id &&
		    c->on[other->index].state == QUIPU_ATTACHMENT_STORED &&
		    (other->user == d->user ||
		     (other->user == c->author && is_between_friends(d, c))))
			return true;
	return false;
}

static void survey_all(void)
{
	FOR_DEVICES(d)
		if (device_is_active(d))
			survey(d);
}

static void expect_automatic_downloads(void)
{
	survey_all();
	FOR_DEVICES(d)
		FOR_COPIES(c)
			expect(!device_is_active(d) || !c->on[d->index].id ||
				       files[c->file].size >= LARGE_SIZE ||
				       !is_between_friends(d, c) ||
				       c->on[d->index].state >= QUIPU_ATTACHMENT_STORED,
			       "%s does not download file %u by itself", d->name, c->file);
}

static void read_without_network(struct device *d)
{
	d->withheld = "GET /v1/media";
	FOR_COPIES(c)
		if (c->arrived & BIT(d) && survey(d) && c->on[d->index].id) {
			count("attachments read offline");
			if (open_copy(d, c) && (!survey(d) || c->on[d->index].id))
				violation("file %u had arrived on %s, but is not readable", c->file,
					  d->name);
		}
	d->withheld = NULL;
}

static void recover(struct device *d, struct copy *c)
{
	for (unsigned i = 0; i < ATTEMPTS; i++, task_sleep(MINUTES)) {
		survey_all();
		if (!c->on[d->index].id || !has_holder(d, c))
			return;
		if (open_copy(d, c) == QUIPU_OK) {
			count("attachments recovered after expiry");
			return;
		}
	}
	violation("%s cannot recover file %u, which another device has", d->name, c->file);
}

static bool is_idle(void *arg)
{
	return !*(const unsigned *)arg;
}

static void calm(void)
{
	task_until(is_idle, &n_acting, PATIENCE_US);
	FOR_DEVICES(d)
		d->files.capacity = 0;
}

static void finish(void)
{
	if (!eventually(expect_automatic_downloads))
		return;
	task_sleep((world.conf.media.object_ttl_s + 5) * SECONDS);
	FOR_DEVICES(d)
		if (device_is_active(d) && device_is_up(d))
			read_without_network(d);
	FOR_DEVICES(d)
		FOR_COPIES(c)
			if (device_is_active(d) && device_is_up(d) && !(c->arrived & BIT(d)))
				recover(d, c);
}

/* Neither deleted messages nor interrupted sends may leave files behind. */
static void check(void)
{
	FOR_DEVICES(d) {
		bool shown[FILES_MAX] = { 0 };
		size_t n = 0;

		if (!device_is_active(d) || !survey(d))
			continue;
		FOR_COPIES(c) {
			n += c->on[d->index].id && !shown[c->file];
			shown[c->file] |= c->on[d->index].id != 0;
		}
		n += db_scalar(d->db, "SELECT count(*) FROM messages WHERE kind = ? AND attachment",
			       "i", QUIPU_MESSAGE_VIEW_ONCE);
		expect(d->files.files.len <= n, "%s has %zu files for %zu attachments", d->name,
		       d->files.files.len, n);
	}
}

const struct workload attachments_workload = {
	.name = "attachments",
	.percent = 40,
	.configure = configure,
	.step = step,
	.pause_us = 1500 * MS,
	.calm = calm,
	.finish = finish,
	.check = check,
	.on_event = on_event,
};
