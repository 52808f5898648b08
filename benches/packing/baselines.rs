//! The policies to which pannier is compared, reimplemented from their publications. Scores are whole numbers. Of machines with the same
//! score, the first one in the order of the run wins ([`crate::trace::Trace::round`]).
//!
//! FGD has few different scores, so the rule for ties matters, both between machines and between the GPUs of a machine. A share of a GPU
//! goes to the GPU with the least fragmentation, and of equal ones to the first, not to the fullest. With both rules as in the published
//! runs, all three published policies are within 0.2 points of the published means for all workloads, and FGD is within 0.15.

use std::collections::HashMap;

use crate::machine::Machine;
use crate::trace::Pod;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Baseline {
    FirstFit,
    BestFit,
    DotProduct,
    FragmentationGradientDescent,
}

/// The resources of the largest machine in the trace. Fractions refer to them.
const MAX_CPU: f64 = 128_000.0;
const MAX_GPU: f64 = 8_000.0;

/// The score of a machine at a given version. The inner value is `None` if the pod does not fit.
type Scored = Option<(u32, Option<i64>)>;

/// Caches the scores of all machines for each type of pod. A score is only computed again when the machine has changed.
pub struct Scorer<'a> {
    baseline: Baseline,
    typical: &'a [(Pod, f64)],
    versions: Vec<u32>,
    fragmentation: Vec<Option<(u32, f64)>>,
    known: HashMap<Pod, Vec<Scored>>,
}

impl<'a> Scorer<'a> {
    pub fn new(baseline: Baseline, typical: &'a [(Pod, f64)], machines: usize) -> Self {
        Self { baseline, typical, versions: vec![0; machines], fragmentation: vec![None; machines], known: HashMap::new() }
    }

    pub fn best(&mut self, machines: &[Machine], pod: &Pod) -> Option<usize> {
        if self.baseline == Baseline::FirstFit {
            return machines.iter().position(|machine| machine.fits(pod));
        }
        let scores = self.known.entry(*pod).or_insert_with(|| vec![None; machines.len()]);
        let mut best: Option<(i64, usize)> = None;
        for (at, machine) in machines.iter().enumerate() {
            let version = self.versions[at];
            let score = match scores[at] {
                Some((scored, score)) if scored == version => score,
                _ => {
                    let fresh = || machine.fragmentation(self.typical);
                    let before = match self.fragmentation[at] {
                        Some((of, before)) if of == version => before,
                        _ => self.fragmentation[at].insert((version, fresh())).1,
                    };
                    let score = machine.fits(pod).then(|| score(self.baseline, machine, pod, before, self.typical));
                    scores[at] = Some((version, score));
                    score
                }
            };
            if let Some(score) = score
                && best.is_none_or(|(most, _)| score > most)
            {
                best = Some((score, at));
            }
        }
        best.map(|(_, at)| at)
    }

    /// The GPUs that a pod gets on a machine with enough capacity.
    pub fn choose(&self, machine: &Machine, pod: &Pod) -> Vec<usize> {
        match self.baseline {
            Baseline::FragmentationGradientDescent => descend(machine, pod, machine.fragmentation(self.typical), self.typical).1,
            _ => machine.choose(pod),
        }
    }

    pub fn changed(&mut self, machine: usize) {
        self.versions[machine] += 1;
    }
}

fn percent(fraction: f64) -> i64 {
    (100.0 * fraction).floor() as i64
}

fn score(baseline: Baseline, machine: &Machine, pod: &Pod, fragmentation: f64, typical: &[(Pod, f64)]) -> i64 {
    let (idle, gpu) = (machine.idle() as f64, pod.gpu_milli() as f64);
    let (free_cpu, cpu) = (machine.cpu as f64, pod.cpu as f64);
    match baseline {
        Baseline::FirstFit => 0,
        Baseline::BestFit => percent(1.0 - 0.5 * (free_cpu - cpu) / MAX_CPU - 0.5 * (idle - gpu) / MAX_GPU),
        Baseline::DotProduct => percent(1.0 - 0.5 * (free_cpu * cpu / (MAX_CPU * MAX_CPU) + idle * gpu / (MAX_GPU * MAX_GPU))),
        Baseline::FragmentationGradientDescent => descend(machine, pod, fragmentation, typical).0,
    }
}

/// The assignment that increases a machine's fragmentation least: its score and its GPUs.
fn descend(machine: &Machine, pod: &Pod, before: f64, typical: &[(Pod, f64)]) -> (i64, Vec<usize>) {
    let ways = match pod.is_share() {
        true => (0..machine.gpus.len()).filter(|gpu| machine.gpus[*gpu] >= pod.share).map(|gpu| vec![gpu]).collect(),
        false => vec![machine.choose(pod)],
    };
    let mut best = (i64::MIN, Vec::new());
    for gpus in ways {
        let mut after = machine.clone();
        after.take(pod, &gpus);
        let gain = (before - after.fragmentation(typical)) / 1000.0;
        let score = percent(1.0 / (1.0 + (-gain).exp()));
        if score > best.0 {
            best = (score, gpus);
        }
    }
    best
}
