#!/bin/sh
# Puts each fault of core/model/src/known_fault.rs back, and demands that a test on real servers finds it: the test has to pass
# without the fault and to fail with it. `mutants.sh NoOrder OneLevel` tries only these.
set -u

# Gets the name of a test program, `--`, and a filter.
RUN=${DM_RUN_TEST:-cargo test --locked --workspace --test}
LOG=$(mktemp)
trap 'rm -f "$LOG"' EXIT
wanted=" $* "
passed=
status=0

# run FAULT KIND NAME. `regression` plays a script of the differential run, and `random` its random histories.
# `large` plays a script with a binlog file of more than 4 GiB, for which TMPDIR needs 10 GB.
run() {
    case $2 in
    regression) DM_FAULT=$1 DM_REGRESSION=$3 $RUN differential -- regressions:: ;;
    large) DM_FAULT=$1 DM_REGRESSION=$3 DM_BINLOG_MB=4200 $RUN differential -- regressions:: ;;
    random)
        DM_FAULT=$1 DM_ONLY=$3 DM_SHRINK=0 DM_PAIR='mariadb-10.11 to mariadb-10.11' $RUN differential -- after_random_histories
        ;;
    *) DM_FAULT=$1 $RUN "$2" -- "$3" ;;
    esac >"$LOG" 2>&1
}

finds() {
    case $wanted in "  " | *" $1 "*) ;; *) return ;; esac
    if [ "$passed" != "$2 $3" ] && ! run '' "$2" "$3"; then
        tail -n 30 "$LOG"
        echo "$1: $2 $3 FAILS WITHOUT THE FAULT"
        status=1
        return
    fi
    passed="$2 $3"
    run "$@"
    if grep -q '^test result: FAILED' "$LOG"; then
        echo "$1: found by $2 $3: $(grep -m1 -A2 -E '^Error|^seed [0-9]+:|panicked' "$LOG" | tr -s ' \n' ' ' | cut -c1-200)"
    else
        echo "$1: NOT FOUND by $2 $3"
        status=1
    fi
}

finds NewestStructure regression dumped_before_an_alter
finds ClauseByClause regression options_first
finds TargetCharsets regression renamed_later
finds TrustsCreate regression created_before
finds SplitAlter regression automatic_key
finds TrustsNumbers regression numbers_differ
finds ReplacementSplit regression replaced
finds SkipKeepsStructure regression skipped
finds AlterWithoutStructure regression alter_first
finds TargetDefaults regression server_charset
finds NewestSchemaDefaults regression schema_altered_later
finds GuardsKept regression guards
finds ParentsNotRouted regression routed_parent
finds ViewsRenamed regression renamed_view
finds SequencesLeftOut regression sequence
finds AlwaysStrict regression lenient
finds KeysAsBytes regression equal_keys
finds NoSecondTry regression refused_batch
finds NonLatinKeysConflict regression non_latin_keys
finds UnfencedDdl regression late_truncate
finds SwapRepeated regression swap_without_answer
finds DdlBegunAnew regression adopted_ddl
finds LostCommitsIgnored regression restored_target
finds HighestGtid regression gtid_goes_back
finds RollbackIgnored regression rolled_back
finds AllTargetsShared regression truncated
finds RouteMeansShared regression two_sources
finds TodaysTables regression later_table
finds OtherSourcesIgnored regression two_sources
finds LikeItself regression two_sources
finds BinaryAsHex regression large_binary
finds OffsetCut large large_file
finds EngineKept regression myisam
finds OutdatedTableKept regression altered_during_copy
finds TriggersIgnored regression trigger_in_target
finds ProgressReplicated regression other_progress
finds StartTimeUsedUp regression start_time_again
finds EmptyMetaRefused regression start_time_again
finds SameAdvice regression advice
finds NoCascade random foreign_keys
finds OneLevel random foreign_keys
finds IgnoresSession random foreign_keys
finds NoOrder regression cascade_order
finds DroppedWithParent regression parent_copied_later
finds ChangesNewerChildren regression child_copied_later
finds NeverBeginsAgain regression child_copied_later
finds ChangesFilteredChildren sync cascades::a_filter_keeps
finds CascadesTwice sync cascades::logged_cascades
finds IgnoresShard sync cascades::only_the_own_shard
exit $status
