//! The value of a node's free devices for the work that usually runs.
//!
//! A device is lost not only when it is assigned. A graphics card also stays idle if no processor or memory is left beside it, or if the
//! free share of it is one that nobody asks for. So for nodes with devices the default policy does not ask how full a node gets, but how
//! much less of the usual work it could then take:
//!
//! ```text
//! value(node) = sum over typical shapes s, by popularity p(s), of
//!     p(s) * ( instances of s that fit, processor and memory counted in fractions
//!            + 8 * free devices that s could use / devices that s asks for, if one fits at all )
//! ```
//!
//! The best node is the one that loses the least value. The second summand is the measure of *fragmentation gradient descent* (Weng et
//! al., "Beware of Fragmentation", USENIX ATC 2023), counted in instances instead of devices. The first summand covers a loss that this
//! measure does not see: the processor of a node with eight devices was enough for eight instances and is now enough for one.
//!
//! The form and the factor 8 were chosen while looking at about half of that paper's nine workloads (which ones is not recorded). Any
//! factor from 4 to 20 does nearly as well. Eight more workloads, made from its `default` with other proportions
//! (`scripts/bench packing --variations`), were only measured after everything was chosen: for seven of them 0.3 to 7.4 percentage points
//! more of the devices are allocated than with FGD, for one as many.
//!
//! Nobody has to configure what is typical: it follows from what runs. The table holds the most common shapes that together make up 95 %
//! of the instances with devices. One shape stands for all with the same devices and up to twice or half its processor and memory, which
//! halves the table and costs a tenth of a percentage point of packing. The table is computed again after as many instances have come or
//! gone as it was made from. It replaces the old one only if a fifth of the popularity has moved to other shapes, because everything that
//! was computed with the old table is then void.

use std::collections::BTreeMap;

use pannier_model::device::DeviceShare;

/// What an instance with devices asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Shape {
    /// The kind of its devices, interned by the fleet.
    pub kind: u16,
    /// Number of devices, and the share of each in thousandths.
    pub count: u16,
    pub share: u16,
    /// MHz and MiB.
    pub cpu: u64,
    pub memory: u64,
}

impl Shape {
    fn is_like(&self, other: &Self) -> bool {
        let is_near = |a: u64, b: u64| a.max(b) <= a.min(b).saturating_mul(ALIKE);
        (self.kind, self.count, self.share) == (other.kind, other.count, other.share)
            && is_near(self.cpu, other.cpu)
            && is_near(self.memory, other.memory)
    }
}

/// The table covers this percentage of the instances with devices.
const COVERED_PERCENT: u64 = 95;
/// The table has at most this many shapes.
const MAX_SHAPES: usize = 64;
/// Shapes whose processor and memory differ by no more than this factor are alike.
const ALIKE: u64 = 2;
/// A new table replaces the old one only if at least this much popularity has moved to other shapes.
const MIN_DRIFT: f64 = 0.2;
/// Weight of an idle device that could be used, relative to an instance that fits.
const USABLE_WEIGHT: f64 = 8.0;
const WHOLE: u16 = DeviceShare::WHOLE.0;

/// Counts what runs with devices, and derives what is typical.
#[derive(Debug, Default)]
pub struct TypicalShapes {
    census: BTreeMap<Shape, u64>,
    total: u64,
    /// Instances that came or went since the table was made.
    churn: u64,
    /// Number of instances when the table was made.
    known: u64,
    table: Vec<Weighted>,
    /// The table in the form that [`TypicalShapes::device_value`] computes with.
    rows: Vec<Row>,
    epoch: u32,
}

#[derive(Clone, Copy, Debug)]
struct Weighted {
    shape: Shape,
    popularity: f64,
}

impl TypicalShapes {
    fn add(&mut self, shape: Shape) {
        *self.census.entry(shape).or_default() += 1;
        self.total += 1;
        self.churn += 1;
    }

    fn remove(&mut self, shape: Shape) {
        if let Some(count) = self.census.get_mut(&shape) {
            *count -= 1;
            self.total -= 1;
            self.churn += 1;
            if *count == 0 {
                self.census.remove(&shape);
            }
        }
    }

    /// Removes the shapes that are only in `before`, and adds those that are only in `now`. Both are ascending.
    pub fn exchange(&mut self, before: &[Shape], now: &[Shape]) {
        let (mut before, mut now) = (before.iter().peekable(), now.iter().peekable());
        loop {
            match (before.peek().copied(), now.peek().copied()) {
                (None, None) => return,
                (Some(old), Some(new)) if old == new => {
                    before.next();
                    now.next();
                }
                (Some(old), new) if new.is_none_or(|new| old < new) => {
                    self.remove(*old);
                    before.next();
                }
                (_, Some(new)) => {
                    self.add(*new);
                    now.next();
                }
                (Some(_), None) => return,
            }
        }
    }

    /// Computes the table again if enough instances have changed. Keeps the old one if the difference is small.
    pub fn refresh(&mut self) {
        if self.churn == 0 || (self.churn < self.known && !self.table.is_empty()) {
            return;
        }
        self.churn = 0;
        self.known = self.total;
        let table = self.count();
        if self.table.is_empty() || drift(&self.table, &table) >= MIN_DRIFT {
            self.epoch = self.epoch.wrapping_add(1);
            self.rows = rows(&table);
            self.table = table;
        }
    }

    fn count(&self) -> Vec<Weighted> {
        let mut ranked: Vec<(Shape, u64)> = self.census.iter().map(|(shape, count)| (*shape, *count)).collect();
        let by_popularity = |(shape, count): &(Shape, u64)| (std::cmp::Reverse(*count), *shape);
        ranked.sort_by_key(by_popularity);
        let mut ranked = merged(ranked);
        ranked.sort_by_key(by_popularity);
        let mut covered = 0;
        ranked.retain(|(_, count)| {
            let is_typical = covered * 100 < self.total * COVERED_PERCENT;
            covered += count;
            is_typical
        });
        let total = self.total as f64;
        let mut table: Vec<Weighted> =
            ranked.into_iter().map(|(shape, count)| Weighted { shape, popularity: count as f64 / total }).collect();
        table.sort_by_key(|typical| (typical.shape.kind, typical.shape.share, typical.shape));
        table
    }

    /// Changes whenever the table does.
    pub fn epoch(&self) -> u32 {
        self.epoch
    }

    /// Appends what free devices can be used for.
    pub fn append_uses(&self, devices: &[IdleDevices], uses: &mut Vec<Use>) {
        for idle in devices {
            // Adjacent shapes mostly ask for the same devices, so the last result is reused.
            let mut asked = (0, 0);
            let mut supply = Supply::default();
            for (at, row) in self.rows.iter().enumerate().filter(|(_, row)| row.kind == idle.kind) {
                let (mut instances, mut usable) = ([0.0; LANES], [0.0; LANES]);
                for lane in 0..LANES {
                    if asked != row.asked[lane] {
                        asked = row.asked[lane];
                        supply = idle.supply(asked);
                    }
                    instances[lane] = row.popularity[lane] * supply.instances;
                    usable[lane] = row.popularity[lane] * supply.usable;
                }
                if instances != [0.0; LANES] {
                    uses.push(Use { row: at, instances, usable });
                }
            }
        }
    }

    /// The value, in instances, of devices with these uses beside this much free processor and memory (negative on a node that shrank).
    pub fn device_value(&self, uses: &[Use], cpu: i64, memory: i64) -> f64 {
        let (cpu, memory) = (cpu as f64, memory as f64);
        let (some_cpu, some_memory) = (cpu.max(0.0), memory.max(0.0));
        let mut sums = [0.0; LANES];
        for Use { row, instances, usable } in uses {
            let Some(row) = self.rows.get(*row) else { continue };
            for lane in 0..LANES {
                // 0 x infinity is NaN; `smaller` then returns the other limit.
                let (by_cpu, by_memory) = (some_cpu * row.per_cpu[lane], some_memory * row.per_memory[lane]);
                let fitting = smaller(by_memory, smaller(by_cpu, instances[lane]));
                // A mask instead of a branch, so that all lanes are computed at once.
                let one_fits = (u64::from(cpu >= row.cpu[lane]) & u64::from(memory >= row.memory[lane])).wrapping_neg();
                sums[lane] += fitting + f64::from_bits(usable[lane].to_bits() & one_fits);
            }
        }
        sums.iter().sum()
    }
}

/// Merges shapes that are alike into the most common one, with the count of all. The result has at most `MAX_SHAPES` entries.
fn merged(ranked: Vec<(Shape, u64)>) -> Vec<(Shape, u64)> {
    let mut merged: Vec<(Shape, u64)> = Vec::new();
    for (shape, count) in ranked {
        match merged.iter().position(|(other, _)| other.is_like(&shape)) {
            Some(at) => merged[at].1 += count,
            None if merged.len() < MAX_SHAPES => merged.push((shape, count)),
            None => {}
        }
    }
    merged
}

/// The differences in popularity between two tables, summed over all shapes: 0..=2.
fn drift(before: &[Weighted], now: &[Weighted]) -> f64 {
    let of = |table: &[Weighted], shape| table.iter().find(|typical| typical.shape == shape).map_or(0.0, |typical| typical.popularity);
    let moved: f64 = now.iter().map(|typical| (typical.popularity - of(before, typical.shape)).abs()).sum();
    let gone = before.iter().filter(|typical| now.iter().all(|other| other.shape != typical.shape));
    moved + gone.map(|typical| typical.popularity).sum::<f64>()
}

/// Number of typical shapes in a row. The processor computes with several at once.
const LANES: usize = 4;

/// Typical shapes of one kind, with an array for each field. An unused lane has a popularity of zero.
#[derive(Clone, Copy, Debug, Default)]
struct Row {
    kind: u16,
    /// Number of devices, and the share of each in thousandths.
    asked: [(u16, u16); LANES],
    popularity: [f64; LANES],
    /// Popularity divided by processor and by memory; infinite if the shape asks for none.
    per_cpu: [f64; LANES],
    per_memory: [f64; LANES],
    cpu: [f64; LANES],
    memory: [f64; LANES],
}

fn rows(table: &[Weighted]) -> Vec<Row> {
    let mut rows = Vec::new();
    for of_kind in table.chunk_by(|a, b| a.shape.kind == b.shape.kind) {
        for some in of_kind.chunks(LANES) {
            let first = some[0].shape;
            let mut row = Row { kind: first.kind, asked: [(first.count, first.share); LANES], ..Row::default() };
            for (lane, Weighted { shape, popularity }) in some.iter().enumerate() {
                let (cpu, memory) = (shape.cpu as f64, shape.memory as f64);
                row.asked[lane] = (shape.count, shape.share);
                row.popularity[lane] = *popularity;
                (row.per_cpu[lane], row.per_memory[lane]) = (popularity / cpu, popularity / memory);
                (row.cpu[lane], row.memory[lane]) = (cpu, memory);
            }
            rows.push(row);
        }
    }
    rows
}

/// What some free devices can be used for by the typical shapes of one row, multiplied by their popularity.
#[derive(Clone, Copy, Debug)]
pub struct Use {
    row: usize,
    /// How many instances the devices are enough for.
    instances: [f64; LANES],
    /// The second summand of the value. It counts only if an instance fits.
    usable: [f64; LANES],
}

/// What some free devices provide for one ask.
#[derive(Clone, Copy, Debug, Default)]
struct Supply {
    instances: f64,
    usable: f64,
}

/// The smaller number, or `b` if one of them is NaN. Unlike `f64::min` this is a single instruction.
fn smaller(a: f64, b: f64) -> f64 {
    if a < b { a } else { b }
}

/// The free devices of one kind on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct IdleDevices {
    pub kind: u16,
    /// Number of devices of which nothing is taken.
    whole: u16,
    /// Free thousandths of the partly free devices, ascending.
    parts: [u16; MAX_PARTS],
    number_of_parts: u8,
}

/// At most this many partly free devices of a node are counted, those with the most free. The others count as used up.
const MAX_PARTS: usize = 16;

impl IdleDevices {
    pub fn new(kind: u16) -> Self {
        Self { kind, whole: 0, parts: [0; MAX_PARTS], number_of_parts: 0 }
    }

    /// Adds a device with `free` thousandths free.
    pub fn add(&mut self, free: u16) {
        let number = usize::from(self.number_of_parts);
        if free >= WHOLE {
            self.whole += 1;
        } else if free > 0 {
            let at = self.parts[..number].partition_point(|part| *part < free);
            if number < MAX_PARTS {
                self.parts.copy_within(at..number, at + 1);
                self.parts[at] = free;
                self.number_of_parts += 1;
            } else if at > 0 {
                self.parts.copy_within(1..at, 0);
                self.parts[at - 1] = free;
            }
        }
    }

    fn supply(&self, (count, share): (u16, u16)) -> Supply {
        let (whole, count, share) = (u32::from(self.whole), u32::from(count.max(1)), share.max(1));
        let mut shares = whole * u32::from(WHOLE / share);
        let mut devices = whole;
        let mut usable = whole * u32::from(WHOLE);
        if share < WHOLE {
            for part in self.parts().iter().filter(|part| **part >= share) {
                shares += u32::from(part / share);
                devices += 1;
                usable += u32::from(*part);
            }
        }
        let one_fits = devices >= count;
        let asked = f64::from(count) * f64::from(share);
        Supply { instances: f64::from(shares / count), usable: if one_fits { USABLE_WEIGHT * f64::from(usable) / asked } else { 0.0 } }
    }

    fn parts(&self) -> &[u16] {
        &self.parts[..usize::from(self.number_of_parts)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typical(shapes: &[(u16, u16, u64, u64)]) -> TypicalShapes {
        let mut typical = TypicalShapes::default();
        for (count, share, cpu, times) in shapes {
            for _ in 0..*times {
                typical.add(Shape { kind: 0, count: *count, share: *share, cpu: *cpu, memory: 1 });
            }
        }
        typical.refresh();
        typical
    }

    fn device_value(typical: &TypicalShapes, cpu: i64, free: &[u16]) -> f64 {
        let mut idle = IdleDevices::new(0);
        free.iter().for_each(|free| idle.add(*free));
        let mut uses = Vec::new();
        typical.append_uses(&[idle], &mut uses);
        typical.device_value(&uses, cpu, 1_000_000)
    }

    #[test]
    fn the_commonest_stands_for_those_that_are_like_it() {
        let typical = typical(&[(1, 1000, 1000, 3), (1, 1000, 2000, 2), (1, 1000, 2001, 4), (1, 500, 1000, 1)]);
        let found: Vec<_> = typical.table.iter().map(|row| (row.shape.share, row.shape.cpu, (row.popularity * 10.0).round())).collect();
        assert_eq!(found, [(500, 1000, 1.0), (1000, 1000, 3.0), (1000, 2001, 6.0)]);
    }

    #[test]
    fn processors_that_devices_need_are_worth_more_than_others() {
        let typical = typical(&[(1, 1000, 1000, 1)]);
        let loss = |cpu: i64| device_value(&typical, cpu, &[1000; 4]) - device_value(&typical, cpu - 1000, &[1000; 4]);
        assert_eq!(loss(100_000), 0.0, "there is processor to spare");
        assert_eq!(loss(4000), 1.0, "one instance less fits");
        assert_eq!(loss(1000), 1.0 + 4.0 * USABLE_WEIGHT, "all devices are lost");
    }

    #[test]
    fn a_share_that_nobody_asks_for_is_worth_nothing() {
        let typical = typical(&[(1, 500, 1, 3), (2, 1000, 1, 1)]);
        assert_eq!(device_value(&typical, 100, &[499]), 0.0);
        let is_close = |a: f64, b: f64| (a - b).abs() < 1e-12;
        assert!(is_close(device_value(&typical, 100, &[600]), 0.75 * (1.0 + 8.0 * 1.2)));
        assert!(is_close(device_value(&typical, 100, &[1000]), 0.75 * (2.0 + 8.0 * 2.0)), "two whole ones are asked for, or none");
        assert_eq!(device_value(&typical, -5, &[1000]), 0.0);
    }

    #[test]
    fn of_many_parts_the_largest_count() {
        let typical = typical(&[(1, 100, 1, 1)]);
        let free = |largest: u16| [&[100; 16][..], &[largest]].concat();
        assert!(device_value(&typical, 100, &free(900)) > device_value(&typical, 100, &free(800)), "a device that is used loses value");
        let mut reversed = free(900);
        reversed.reverse();
        assert_eq!(device_value(&typical, 100, &free(900)), device_value(&typical, 100, &reversed));
    }

    #[test]
    fn the_table_follows_what_runs() {
        let mut typical = typical(&[(1, 1000, 1, 20)]);
        let (epoch, seldom) = (typical.epoch(), Shape { kind: 0, count: 1, share: 100, cpu: 1, memory: 1 });
        typical.add(seldom);
        typical.refresh();
        assert_eq!(typical.epoch(), epoch, "one more changes nothing");
        (0..20).for_each(|_| typical.add(Shape { share: 1000, ..seldom }));
        typical.refresh();
        assert_eq!(typical.epoch(), epoch, "more of the same changes little");
        (0..60).for_each(|_| typical.add(seldom));
        typical.refresh();
        assert_ne!(typical.epoch(), epoch);
        assert!(device_value(&typical, 100, &[100]) > 0.0);
        (0..61).for_each(|_| typical.remove(seldom));
        (0..40).for_each(|_| typical.add(Shape { share: 1000, ..seldom }));
        typical.refresh();
        assert_eq!(device_value(&typical, 100, &[100]), 0.0, "nobody is left who could use it");
    }
}
