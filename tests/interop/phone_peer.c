/* Normalizes one phone number per line for test_phone_numbers.py. Prints the number, its country
 * and whether it has the length of a mobile number, or "-" if it is rejected. */
#include "base/proto/phone_number.h"

#include <stdio.h>

int main(void)
{
	struct phone_number number;
	char line[1024];

	while (fgets(line, sizeof line, stdin))
		if (phone_number_parse(&number, line))
			puts("-");
		else
			printf("%s %s %d\n", number.e164, number.country, number.mobile_length);
	return 0;
}
