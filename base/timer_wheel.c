/* Timing wheel. Slot number N holds the timers that expire at N * slot_ms. */
#include "base/timer_wheel.h"

void timer_wheel_init(struct timer_wheel *wheel, uint64_t slot_ms, uint64_t now_ms)
{
	unsigned i;

	for (i = 0; i < TIMER_WHEEL_SLOTS; i++)
		list_init(&wheel->slots[i]);
	wheel->slot_ms = slot_ms;
	wheel->next_slot = now_ms / slot_ms;
	wheel->deadline_ms = UINT64_MAX;
}

void timer_wheel_arm(struct timer_wheel *wheel, struct wheel_timer *timer, uint64_t due_ms)
{
	uint64_t slot = due_ms / wheel->slot_ms + (due_ms % wheel->slot_ms != 0);

	if (slot < wheel->next_slot)
		slot = wheel->next_slot;
	if (slot >= wheel->next_slot + TIMER_WHEEL_SLOTS)
		slot = wheel->next_slot + TIMER_WHEEL_SLOTS - 1;
	timer->due_ms = due_ms;
	list_remove(&timer->link);
	list_append(&wheel->slots[slot % TIMER_WHEEL_SLOTS], &timer->link);
	if (slot * wheel->slot_ms < wheel->deadline_ms)
		wheel->deadline_ms = slot * wheel->slot_ms;
}

static uint64_t find_deadline_ms(const struct timer_wheel *wheel)
{
	uint64_t slot;

	for (slot = wheel->next_slot; slot < wheel->next_slot + TIMER_WHEEL_SLOTS; slot++)
		if (!list_empty(&wheel->slots[slot % TIMER_WHEEL_SLOTS]))
			return slot * wheel->slot_ms;
	return UINT64_MAX;
}

void timer_wheel_advance(struct timer_wheel *wheel, uint64_t now_ms, struct list *expired)
{
	uint64_t last_slot = now_ms / wheel->slot_ms;
	struct list *l, candidates;

	if (now_ms < wheel->deadline_ms)
		return;
	/* After a long pause, one revolution is enough to visit every timer. */
	if (last_slot >= wheel->next_slot + TIMER_WHEEL_SLOTS)
		wheel->next_slot = last_slot - TIMER_WHEEL_SLOTS + 1;
	list_init(&candidates);
	for (; wheel->next_slot <= last_slot; wheel->next_slot++)
		while ((l = list_pop(&wheel->slots[wheel->next_slot % TIMER_WHEEL_SLOTS])))
			list_append(&candidates, l);
	while ((l = list_pop(&candidates))) {
		struct wheel_timer *timer = container_of(l, struct wheel_timer, link);

		if (timer->due_ms <= now_ms)
			list_append(expired, l);
		else
			timer_wheel_arm(wheel, timer, timer->due_ms);
	}
	wheel->deadline_ms = find_deadline_ms(wheel);
}
