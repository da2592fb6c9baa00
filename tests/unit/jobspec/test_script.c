/* SPDX-License-Identifier: Apache-2.0 */
/* Judges the first lines of scripts that templates write. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "jobspec/jobspec.h"

static void only_certain_faults_are_reported(void **state)
{
    static const struct {
        enum jobspec_script_fault fault;
        const char *texts[24];
    } rows[] = {
        { JOBSPEC_SCRIPT_NO_FAULT,
          { "", "#!/bin/sh\n", "#!/usr/bin/perl -w\r\n", "{{ key `a` }}\n", "#{{ .a }}\n",
            "{{ $a }}\n", " {{- with .a -}}\n#!/bin/sh\n{{ end }}",
            "{{/* }} */ -}}\n#!/bin/sh", "{{ $a := `}}x` -}}\n#!/bin/sh",
            "#!/bin/sh\r\n{{- key `a` }}", "{{ if .a }}\n{{ else }}#!/bin/sh{{ end }}",
            "{{ if .a }}x{{ end }}#!/bin/sh", "{{ if .a }}x{{ end }}{{ key `b` }}",
            "{{ if .a }}{{ if .b }}x{{ end }}{{ else }}#!/bin/sh{{ end }}",
            "{{ define `a` }}x{{ end }}#!/bin/sh", "{{ ending }}x",
            "{{ if .a }}x{{ else if .b }}y{{ else }}#!/bin/sh\n{{ end }}",
            "{{ if .a }}x{{ else with .b }}#!/bin/sh\n{{ else }}y{{ end }}",
            "{{ $a := `x" } },
        { JOBSPEC_SCRIPT_NO_INTERPRETER,
          { "sleep 9", "  #!/bin/sh",
            "{{ with .a }}\n#!/bin/sh\n{{ .b }}\n{{ end }}\nexec app",
            "{{ if .a }}\n#!/bin/sh{{ else if .b }}x{{ else }}\n#!/bin/sh{{ end }}",
            "{{ if .a }}{{ else }}{{ end }}x", "\xef\xbb\xbf#!/bin/sh",
            "# {{ env `A` }}\nsleep 9", "{{/* a */}}\n#!/bin/sh",
            "{{ $a := 1 -}}\n{{ $b := 2 }}\n#!/bin/sh", "{{ $a := 1 -}}\necho",
            "echo {{ if .a }}a{{ end }} b",
            "{{ with .a }}\n#!/bin/sh\n{{ if .b }}b{{ else }}c{{ end }}\n{{ end }}\n",
            "{{ with .a }}{{ range .b }}\n#!/bin/sh{{ end }}\n{{ end }}" } },
        { JOBSPEC_SCRIPT_CARRIAGE_RETURN,
          { "#!/bin/sh\r\n", "#!/bin/bash -e\r\n", "#!/usr/bin/env python3\r\n",
            "{{ with .a -}}\r\n#!/bin/sh\r\n{{ .b }}{{ end }}" } },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(rows); i++)
        for (const char *const *text = rows[i].texts; *text; text++) {
            const struct nm_template template = { .embedded_tmpl = *text };

            if (jobspec_script_find_fault(&template) != rows[i].fault)
                fail_msg("expected the fault %d for: %s", rows[i].fault, *text);
        }
}

static void template_can_choose_its_delimiters(void **state)
{
    struct nm_template template = { .left_delim = "[[", .right_delim = "]]" };

    (void)state;
    template.embedded_tmpl = "[[ $a := 1 -]]\n#!/bin/sh";
    assert_int_equal(jobspec_script_find_fault(&template), JOBSPEC_SCRIPT_NO_FAULT);
    template.embedded_tmpl = "{{ key `a` }}";
    assert_int_equal(jobspec_script_find_fault(&template), JOBSPEC_SCRIPT_NO_INTERPRETER);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_certain_faults_are_reported),
        cmocka_unit_test(template_can_choose_its_delimiters),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
