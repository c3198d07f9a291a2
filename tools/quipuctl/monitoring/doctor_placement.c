/* The checks of quipuctl doctor that concern racks and the number of voters. */
#include "base/buf.h"
#include "tools/quipuctl/common/ctl.h"
#include "tools/quipuctl/monitoring/doctor.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define NUMBERS_SHOWN 8

static void put_numbers(struct buf *out, const json_t *list)
{
	for (size_t i = 0; i < json_array_size(list) && i < NUMBERS_SHOWN; i++)
		buf_printf(out, " %lld", json_integer_value(json_array_get(list, i)));
	if (json_array_size(list) > NUMBERS_SHOWN)
		buf_puts(out, " ...");
}

/* Describes the effect of losing `rack`, an element of a node-list response. Returns the text. */
static const char *describe_loss(struct buf *out, const json_t *rack)
{
	const json_t *nodes = json_object_get(rack, "nodes"),
		     *stops = json_object_get(rack, "stops");
	size_t n = json_array_size(stops);

	buf_clear(out);
	buf_printf(out, "the loss of rack %s (node%s", ctl_string(rack, "name"),
		   json_array_size(nodes) == 1 ? "" : "s");
	put_numbers(out, nodes);
	if (n)
		buf_printf(out, ") would stop %zu shard%s:", n, n == 1 ? "" : "s");
	else
		buf_puts(out, ") would leave every shard a majority of its voters");
	put_numbers(out, stops);
	buf_u8(out, 0);
	return (const char *)out->data;
}

void doctor_print_racks(const struct doctor *d)
{
	struct buf text = BUF_INIT;
	const json_t *rack;
	size_t i;

	json_array_foreach(json_object_get(d->node_list, "racks"), i, rack)
		puts(describe_loss(&text, rack));
	if (i)
		putchar('\n');
	buf_release(&text);
}

/* A cluster in a single rack is not meant to survive its loss. */
static void check_racks(struct doctor *d)
{
	const json_t *racks = json_object_get(d->node_list, "racks"), *item;
	struct buf text = BUF_INIT;
	char name[24];
	size_t i;

	json_array_foreach(racks, i, item)
		if (json_array_size(racks) > 1 && json_array_size(json_object_get(item, "stops")))
			doctor_report(d, DOCTOR_RACK, DOCTOR_WARN, "cluster", "%s%s",
				      describe_loss(&text, item),
				      ctl_uint(d->node_list, "moving") ? "; replicas are moving" :
									 "");
	buf_release(&text);
	json_array_foreach(json_object_get(d->node_list, "nodes"), i, item) {
		if (!json_array_size(racks) || *ctl_string(item, "rack") ||
		    !ctl_uint(item, "replicas"))
			continue;
		doctor_report(d, DOCTOR_RACK, DOCTOR_WARN,
			      doctor_id_name(ctl_uint(item, "id"), name),
			      "node.rack is not set, although other nodes have a rack");
	}
}

void doctor_check_placement(struct doctor *d)
{
	uint64_t voters = ctl_uint(d->node_list, "factor");

	if (voters && voters % 2 == 0)
		doctor_report(d, DOCTOR_EVEN_VOTERS, DOCTOR_WARN, "cluster",
			      "each shard has %" PRIu64 " voters", voters);
	check_racks(d);
}
