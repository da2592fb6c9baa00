# SPDX-License-Identifier: Apache-2.0
# Compares the scheduler with a slow reference implementation (reference.h).
add_executable(sched_reference main.c generate.c constraint.c feasible.c score.c
               preempt.c reconcile.c reschedule.c system.c compare.c)
target_include_directories(sched_reference PRIVATE ${CMAKE_SOURCE_DIR}/tests/unit/sched)
target_link_libraries(sched_reference PRIVATE module_sched nm_flags PkgConfig::CMOCKA m)
# The seeds are fixed, so that only a change can make the test fail.
add_test(NAME reference.sched COMMAND sched_reference 8000 1)
set_tests_properties(reference.sched PROPERTIES LABELS "fast;reference" TIMEOUT 600)
